//! What keeps a replica from its work, or will: peers that refuse it, a log that has stopped, data that are not the
//! cluster's, an address at which the others do not look for it, a clock that is wrong, a disk with little room.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};

use tidemill_model::id::NodeId;
use tokio::sync::watch;

use super::leadership::Failure;
use super::raft_log::RaftLog;
use crate::runtime::spawn::spawn;

/// What a replica can work with, and a person should look at.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Concern {
    /// The machine's wall clock is wrong.
    Clock,
    /// The disk is nearly full.
    Room,
}

/// None: nothing is the matter.
#[derive(Debug, Default)]
pub(super) struct Health {
    /// Why the log has stopped for good.
    pub(super) failure: watch::Sender<Option<Failure>>,
    /// How the state differs from that of other replicas.
    difference: watch::Sender<Option<String>>,
    /// Why this replica must not take part in elections.
    withheld: watch::Sender<Option<String>>,
    concerns: Mutex<BTreeMap<Concern, String>>,
    /// Whether it is known that it may.
    admitted: AtomicBool,
    /// Whether it waits after elections that failed.
    rests: AtomicBool,
}

impl RaftLog {
    /// Which run of this replica's process it is: no other, of whichever copy of its data directory, has its number.
    #[must_use]
    pub fn run(&self) -> u64 {
        self.standings().run()
    }

    /// Peers that this replica and they refuse each other, and why.
    #[must_use]
    pub fn refusals(&self) -> BTreeMap<NodeId, String> {
        self.noted_refusals().list(&self.members())
    }

    /// Why the log has stopped for good, once it has.
    #[must_use]
    pub fn failure(&self) -> watch::Receiver<Option<Failure>> {
        self.health().failure.subscribe()
    }

    /// What a person must look at on this coordinator.
    #[must_use]
    pub fn alarms(&self) -> Vec<String> {
        let failure = self.health().failure.borrow().as_ref().map(|why| format!("the replica has stopped: {why}"));
        let difference = self.health().difference.borrow().clone();
        let withheld = self.withheld();
        let refusals = self.refusals();
        let refusals = refusals.iter().map(|(node, reason)| format!("it and node {node} refuse each other: {reason}"));
        let concerns = self.health().concerns.lock().unwrap_or_else(PoisonError::into_inner).clone().into_values();
        failure.into_iter().chain(difference).chain(withheld).chain(refusals).chain(concerns).collect()
    }

    /// Notes what a person should look at, or that it is over. It is written to the log when it begins.
    pub fn note_concern(&self, concern: Concern, reason: Option<String>) {
        let mut concerns = self.health().concerns.lock().unwrap_or_else(PoisonError::into_inner);
        match reason {
            Some(reason) => {
                if !concerns.contains_key(&concern) {
                    tracing::warn!("{reason}");
                }
                concerns.insert(concern, reason);
            }
            None => {
                if let Some(reason) = concerns.remove(&concern) {
                    tracing::info!("this is over: {reason}");
                }
            }
        }
    }

    /// Notes that this replica's state is not that of others; none: it is.
    pub fn note_difference(&self, difference: Option<String>) {
        let noted = self.health().difference.send_replace(difference.clone());
        if let Some(difference) = difference.filter(|difference| noted.as_ref() != Some(difference)) {
            tracing::error!("the replicas have different states: {difference}");
        }
    }

    /// Why this replica neither votes nor leads; none: it may.
    #[must_use]
    pub fn withheld(&self) -> Option<String> {
        self.health().withheld.borrow().clone()
    }

    /// Keeps this replica out of elections for a reason, or lets it take part. It stands for none before the first call.
    pub fn withhold(&self, reason: Option<String>) {
        self.health().admitted.store(reason.is_none(), Ordering::Relaxed);
        self.let_stand();
        let noted = self.health().withheld.send_replace(reason.clone());
        match reason {
            Some(reason) if noted.as_ref() != Some(&reason) => tracing::error!("{reason}"),
            None if noted.is_some() => tracing::info!("this coordinator takes part in elections again"),
            Some(_) | None => {}
        }
    }

    /// Keeps this replica from standing for election for a while.
    pub(super) fn rest(&self, rests: bool) {
        self.health().rests.store(rests, Ordering::Relaxed);
        self.let_stand();
    }

    fn let_stand(&self) {
        let Health { admitted, rests, .. } = self.health();
        self.raft().runtime_config().elect(admitted.load(Ordering::Relaxed) && !rests.load(Ordering::Relaxed));
    }

    /// Stops this replica for good, since what it has is not what the cluster has.
    pub fn give_up(&self, reason: String) {
        let failure = self.with_metrics(|metrics| Failure::diverged(reason, metrics));
        let first = self.health().failure.send_if_modified(|known| {
            let first = known.is_none();
            known.get_or_insert(failure);
            first
        });
        if first {
            let raft = self.raft().clone();
            spawn("give-up", async move {
                if let Err(error) = raft.shutdown().await {
                    tracing::warn!(%error, "stop Raft");
                }
            });
        }
    }
}
