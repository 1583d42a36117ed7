//! The control plane's interface to consensus: an ordered, durable log of commands.

use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::Duration;

use futures::future::BoxFuture;
use tidemill_model::id::{ClusterId, LeaderEpoch, NodeId};
use tidemill_model::time::Timestamp;
use tokio::sync::{mpsc, watch};

use super::journal::Journal;
use crate::engine::replicated::{ClusterState, Command, CommandBody, Response};
use crate::runtime::clock::ClockOffset;
use crate::runtime::codec;
use crate::runtime::failed_checkpoints::FailedCheckpoints;

/// A failed proposal.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// This replica is not the leader; the command was not applied.
    #[error("cannot propose command: this coordinator is not the leader")]
    NotLeader {
        /// The current leader, if known.
        leader: Option<NodeId>,
    },
    /// The answer was lost: the command may or may not be applied.
    #[error("the command's outcome is unknown: {reason}; read the state before retrying")]
    Unknown { reason: String },
    /// The log is broken or has been shut down.
    #[error("cannot propose command: the replicated log has stopped: {reason}; see this coordinator's log")]
    Stopped { reason: String },
}

impl Error {
    /// Returns whether a retry may succeed, possibly on another replica.
    pub fn retryable(&self) -> bool {
        match self {
            Self::NotLeader { .. } | Self::Unknown { .. } => true,
            Self::Stopped { .. } => false,
        }
    }
}

/// The log index and response of a locally applied command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ApplyResult {
    pub index: u64,
    pub response: Response,
}

/// This replica's view of the leadership.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Leadership {
    /// This replica was elected in Raft term `term`, and a quorum has answered it in the last seconds.
    Leader { term: u64 },
    Follower {
        /// The current leader, if known.
        leader: Option<NodeId>,
    },
}

/// A locally applied entry, delivered to the leader's actors.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AppliedCommand {
    pub index: u64,
    /// Epoch of the proposing leadership.
    pub epoch: LeaderEpoch,
    pub body: CommandBody,
    /// The replicated clock after this entry.
    pub now: Timestamp,
    pub response: Response,
}

/// The state as applied on this replica, shared between the log (the only writer) and readers.
#[derive(Debug, Clone)]
pub struct SharedClusterState {
    state: Arc<RwLock<ClusterState>>,
    applied: watch::Sender<u64>,
    /// Cached (index, checksum) of the last request.
    checksum: Arc<Mutex<Option<(u64, u64)>>>,
    follower: Arc<Mutex<Option<mpsc::Sender<AppliedCommand>>>>,
    ahead: ClockOffset,
    failed_checkpoints: FailedCheckpoints,
    journal: Journal,
}

impl Default for SharedClusterState {
    fn default() -> Self {
        let applied = watch::Sender::new(0);
        let checksum = Arc::default();
        let follower = Arc::default();
        let ahead = ClockOffset::default();
        let failed_checkpoints = FailedCheckpoints::default();
        Self {
            state: Arc::default(),
            applied,
            checksum,
            follower,
            ahead,
            failed_checkpoints,
            journal: Journal::default(),
        }
    }
}

impl SharedClusterState {
    /// Reads the applied state. Short critical sections only: apply waits for them.
    pub fn read<T>(&self, read: impl FnOnce(&ClusterState) -> T) -> T {
        read(&self.state.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Reads the applied state together with its index.
    pub fn read_with_index<T>(&self, read: impl FnOnce(u64, &ClusterState) -> T) -> T {
        let state = self.state.read().unwrap_or_else(PoisonError::into_inner);
        let index = *self.applied.borrow();
        read(index, &state)
    }

    /// Returns the applied index and the state's checksum. Computes it once per index.
    pub fn checksum(&self) -> (u64, u64) {
        let mut last = self.checksum.lock().unwrap_or_else(PoisonError::into_inner);
        // Encoding is quicker than a copy, and needs far less memory. Only the hashing happens outside the lock.
        let encode =
            |index, state: &ClusterState| last.is_none_or(|(of, _)| of != index).then(|| codec::encode_state(state));
        let (index, encoded) = self.read_with_index(|index, state| (index, encode(index, state)));
        if let Some(encoded) = encoded {
            *last = Some((index, codec::checksum_of_encoded(&encoded)));
        }
        (index, last.map_or(0, |(_, checksum)| checksum))
    }

    /// Returns the offset of this process's wall clock from cluster time.
    pub fn ahead(&self) -> &ClockOffset {
        &self.ahead
    }

    /// Returns this replica's copy of the failed checkpoint counters.
    pub fn failed_checkpoints(&self) -> &FailedCheckpoints {
        &self.failed_checkpoints
    }

    pub fn journal(&self) -> &Journal {
        &self.journal
    }

    /// Subscribes to the applied index, which is updated after the state.
    pub fn applied_index(&self) -> watch::Receiver<u64> {
        self.applied.subscribe()
    }

    /// Subscribes to [followed](CommandBody::is_followed) commands applied from now on, in log order. The receiver
    /// closes when a new subscriber replaces it, or when more than `capacity` commands are queued.
    pub fn follow(&self, capacity: usize) -> mpsc::Receiver<AppliedCommand> {
        let (sender, receiver) = mpsc::channel(capacity);
        *self.follower.lock().unwrap_or_else(PoisonError::into_inner) = Some(sender);
        receiver
    }

    /// Applies the entry at `index`, appended in `term`, and notifies the subscriber.
    pub fn apply(&self, index: u64, term: u64, command: &Command) -> Response {
        self.write(index, |state| {
            let command = &*state.unpacked(command);
            let response = state.apply(index, term, command);
            self.journal.applied(command.body.unwrapped(), &response, state);
            let mut follower = self.follower.lock().unwrap_or_else(PoisonError::into_inner);
            if let Some(sender) = follower.as_ref().filter(|_| command.body.is_followed()) {
                let epoch = command.epoch;
                let body = command.body.unwrapped().clone();
                let now = state.now;
                let applied = AppliedCommand { index, epoch, body, now, response: response.clone() };
                // Sending under the lock preserves log order. Drop a slow subscriber rather than skip a command.
                if sender.try_send(applied).is_err() {
                    *follower = None;
                }
            }
            response
        })
    }

    /// Changes the state, then publishes `index` as the applied index.
    pub fn write<T>(&self, index: u64, write: impl FnOnce(&mut ClusterState) -> T) -> T {
        let mut state = self.state.write().unwrap_or_else(PoisonError::into_inner);
        let result = write(&mut state);
        // Publish under the lock, so that `read_with_index` sees a consistent pair.
        self.applied.send_replace(index);
        result
    }
}

/// An ordered, durable log of commands, and the state that results.
///
/// # To ensure correctness
///
/// - `propose` returns only after the command is committed (fsynced on a majority) *and* applied to the local
///   [`state`](Self::state): guarantee `durable-before-visible`.
/// - Commands are applied in the same order on every replica, each with the term in which it was appended.
/// - `leadership` reports `Leader` only while a quorum has responded within the lease.
pub trait ReplicatedLog: Send + Sync + 'static {
    /// Appends a command and waits until it is applied locally.
    fn propose(&self, command: Command) -> BoxFuture<'_, Result<ApplyResult, Error>>;

    /// Waits until the local state contains all writes acknowledged before the call (`ReadIndex`).
    fn linearize(&self) -> BoxFuture<'_, Result<(), Error>>;

    /// Returns the locally applied state.
    fn state(&self) -> &SharedClusterState;

    /// Subscribes to leadership changes.
    fn leadership(&self) -> watch::Receiver<Leadership>;

    /// Returns the time for which this leader's quorum is overdue with its answers. A replica that is alone has no delay.
    fn quorum_delay(&self) -> Duration {
        Duration::ZERO
    }

    /// Says why this replica no longer leads in `term`; `None` if it still does.
    fn end_of_leadership(&self, _term: u64) -> Option<String> {
        None
    }

    /// Returns this replica's id.
    fn node(&self) -> NodeId;

    /// Returns the id with which this cluster marks its jobs' folders; `None` for an embedded cluster.
    fn folder_owner(&self) -> Option<ClusterId> {
        None
    }

    /// Returns this replica's display name.
    fn name(&self) -> String {
        format!("coordinator {}", self.node())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cancel(stamp: u64) -> Command {
        let body = CommandBody::CancelJob { job: crate::engine::fixture::job_id(5) };
        Command { epoch: LeaderEpoch::default(), stamp: Timestamp(stamp), body }
    }

    #[test]
    fn subscriber_gets_every_command_in_log_order() {
        let shared = SharedClusterState::default();
        shared.apply(1, 1, &cancel(9));
        let mut commands = shared.follow(8);
        shared.apply(2, 1, &cancel(3));
        shared.apply(3, 1, &cancel(12));
        let heard: Vec<_> = std::iter::from_fn(|| commands.try_recv().ok()).collect();
        let heard: Vec<_> = heard.into_iter().map(|command| (command.index, command.now, command.response)).collect();
        assert_eq!(heard, [(2, Timestamp(9), Response::UnknownJob), (3, Timestamp(12), Response::UnknownJob)]);
    }

    #[test]
    fn lagging_subscriber_is_closed_instead_of_skipping() {
        let shared = SharedClusterState::default();
        let mut commands = shared.follow(1);
        for index in 1..=3 {
            shared.apply(index, 1, &cancel(index));
        }
        assert_eq!(commands.blocking_recv().map(|command| command.index), Some(1));
        assert_eq!(commands.blocking_recv(), None, "it has ended");
    }

    #[test]
    fn new_subscriber_replaces_the_former_one() {
        let shared = SharedClusterState::default();
        let mut former = shared.follow(1);
        let _new = shared.follow(1);
        assert_eq!(former.blocking_recv(), None);
    }
}
