//! What one coordinator process knows about the task managers' data ports.

use std::collections::{BTreeMap, BTreeSet};

use tidemill_model::execution::TaskManagerLocation;
use tidemill_model::id::TaskManagerId;

use super::clock::Time;

#[derive(Debug)]
pub(crate) struct RosterEntry {
    pub(crate) location: TaskManagerLocation,
    /// The time when a leader last listed the task manager.
    pub(crate) listed: Time,
    /// Whether the port has answered this coordinator.
    pub(crate) is_reached: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Roster {
    pub(crate) task_managers: BTreeMap<TaskManagerId, RosterEntry>,
    /// The pings without an outcome.
    open: BTreeSet<u64>,
    last_ping: u64,
}

impl Roster {
    pub(crate) fn open_ping(&mut self) -> u64 {
        self.last_ping += 1;
        self.open.insert(self.last_ping);
        self.last_ping
    }

    /// Returns false if the ping has had its outcome.
    pub(crate) fn close_ping(&mut self, number: u64) -> bool {
        self.open.remove(&number)
    }
}
