//! Task slots: the unit in which task managers offer their resources.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::id::TaskManagerId;

/// One slot of one incarnation of a task manager.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SlotId {
    pub task_manager: TaskManagerId,
    /// Index among the task manager's slots, from 0.
    pub index: u32,
}

impl fmt::Display for SlotId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.task_manager, self.index)
    }
}

/// A task manager's number of slots and memory per slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotOffer {
    pub count: u32,
    /// The share of managed memory (state and network buffers) of one slot, in bytes.
    pub memory_bytes: u64,
}

impl SlotOffer {
    /// Returns the capacity of each queue between the task manager and the leader. An overflow closes the session.
    ///
    /// All subtasks may start, acknowledge or end at once, with several messages each.
    #[must_use]
    pub fn session_capacity(self) -> usize {
        1024 + 256 * self.count.min(1 << 16) as usize
    }
}
