//! Starts an election as soon as the leader's process is dead, without waiting for Raft's timers.
//!
//! A dead process's port refuses connections. So may a firewall, and the leader then still serves lease reads. Each
//! follower therefore first dismisses the leader, and acknowledges nothing more. It votes only once [`READ_LEASE`] has
//! passed since the last message that it admitted. A quorum of voters includes a follower of that lease's quorum.

use std::io::ErrorKind;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use tidemill_model::id::NodeId;
use tidemill_model::time::Instant;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::raft_log::RaftLog;
use super::settings::RaftSettings;
use super::types::{TransferLeaderRequest, Vote};
use crate::engine::replicated::ClusterState;
use crate::runtime::clock::{Clock, until_next};
use crate::runtime::replicated_log::ReplicatedLog;

/// Time after sending a message that a quorum acknowledged, for which a leader reads without asking again. It is no
/// option, because all coordinators must agree on it.
pub(super) const READ_LEASE: Duration = Duration::from_millis(40);

/// Exceeds the lease by a quarter, for clocks that run at different rates.
const SILENCE_MIN: Duration = Duration::from_millis(50);

/// Followers campaign in turns of this length, so that they do not split the vote.
const TURN: Duration = Duration::from_millis(20);

/// After these turns, Raft's timers take over.
const TURNS: usize = 4;

/// Lets the other followers dismiss the leader too.
const HEAD_START: Duration = Duration::from_millis(3);

#[derive(Debug)]
pub(super) struct LeaderContact {
    clock: Clock,
    state: Mutex<LeaderContactState>,
}

#[derive(Debug)]
struct LeaderContactState {
    admitted: Instant,
    /// The term of the last dismissed leader; `None` if there is none.
    dismissed: Option<u64>,
    /// Whether the dismissed leader has spoken since.
    returned: bool,
}

impl LeaderContact {
    pub(super) fn new() -> Self {
        let clock = Clock::default();
        Self {
            clock,
            state: Mutex::new(LeaderContactState { admitted: clock.now(), dismissed: None, returned: false }),
        }
    }

    /// Tells whether a replica in `own_term` may pass a message of the leader of `term` to Raft.
    pub(super) fn admit(&self, term: u64, own_term: impl FnOnce() -> u64) -> bool {
        let mut state = self.state();
        // In a later term, Raft's own refusal deposes the leader.
        if state.dismissed == Some(term) && own_term() == term {
            state.returned = true;
            return false;
        }
        state.admitted = self.clock.now();
        true
    }

    fn silence(&self) -> Duration {
        self.clock.now().since(self.state().admitted)
    }

    /// Dismisses the leader of `term`, unless it has spoken too recently.
    fn dismiss(&self, term: u64) -> bool {
        let mut state = self.state();
        let is_silent = self.clock.now().since(state.admitted) >= SILENCE_MIN;
        if is_silent {
            (state.dismissed, state.returned) = (Some(term), false);
        }
        is_silent
    }

    fn state(&self) -> MutexGuard<'_, LeaderContactState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Probes a leader that has missed a heartbeat. Runs until Raft stops.
pub(super) async fn replace_dead_leaders(log: Arc<RaftLog>, settings: RaftSettings) {
    let mut server = log.raft().server_metrics();
    let mut pause = SILENCE_MIN;
    while !matches!(timeout(pause, server.changed()).await, Ok(Err(_))) {
        let vote = server.borrow_watched().vote;
        let silence = log.contact().silence();
        let is_idle = log.state().read(ClusterState::is_idle);
        let interval = settings.beat(is_idle);
        let silence_limit = SILENCE_MIN.max(interval * 5 / 4);
        pause =
            if is_idle { until_next(interval) } else { silence_limit.checked_sub(silence).unwrap_or(silence_limit) };
        if !vote.committed || NodeId(vote.leader_id.voted_for) == log.node_id() {
            // Only another vote brings a leader to probe.
            pause = Duration::MAX;
            continue;
        }
        let (dismissed, returned) = {
            let state = log.contact().state();
            (state.dismissed == Some(vote.leader_id.term), state.returned)
        };
        if dismissed && returned && log.may_stand() {
            // Openraft cannot restore the lease within this term, so only a new term ends the dismissal.
            let _stopped = log.raft().trigger().elect(false).await;
        } else if !dismissed && silence >= silence_limit && is_refusing(&log, &vote, silence_limit).await {
            if log.contact().dismiss(vote.leader_id.term) {
                campaign(&log, vote).await;
            }
        } else if silence >= silence_limit && silence < 2 * silence_limit {
            // A killed process needs a moment to close its port.
            pause = TURN / 2;
        }
    }
}

async fn is_refusing(log: &RaftLog, vote: &Vote, silence_limit: Duration) -> bool {
    let Some(leader) = log.members().remove(&NodeId(vote.leader_id.voted_for)) else { return false };
    let probe = timeout(silence_limit, TcpStream::connect(leader.raft_address)).await;
    matches!(probe, Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused)
}

async fn campaign(log: &RaftLog, vote: Vote) {
    let leader = vote.leader_id.voted_for;
    tracing::info!(node_id = leader, "the leader's port refuses connections");
    // A transfer to another node only ends this replica's wait for the leader's lease.
    let _stopped = log.raft().handle_transfer_leader(TransferLeaderRequest::new(vote, leader, None)).await;
    let voters: Vec<NodeId> = log.voters().into_iter().filter(|voter| voter.0 != leader).collect();
    sleep(HEAD_START).await;
    for voter in voters.iter().cycle().take(TURNS) {
        if log.raft().server_metrics().borrow_watched().vote != vote {
            return;
        }
        if *voter == log.node_id() && log.may_stand() {
            let _stopped = log.raft().trigger().elect(true).await;
        }
        sleep(TURN).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn follower_drops_a_dead_leader_only_after_its_lease() {
        let contact = LeaderContact::new();
        assert!(contact.admit(4, || 4));
        let admitted = contact.state().admitted;
        while !contact.dismiss(4) {
            tokio::task::yield_now().await;
        }
        assert!(contact.clock.now().since(admitted) > READ_LEASE);
        assert_eq!([(4, 4), (4, 5), (5, 4)].map(|(term, own)| contact.admit(term, || own)), [false, true, true]);
    }
}
