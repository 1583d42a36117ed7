//! Notices that the cluster decides nothing, and measures the syncs and round trips that may explain it.
//!
//! Each coordinator judges by itself, because a stalled cluster may have no leader. A coordinator waits while it hears
//! no leader, or has a proposal or a log entry that is not applied. Each applied entry ends the wait, except
//! that of an election: on a very slow link, leaders are elected in turn, and none begins an epoch.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tidemill_model::id::NodeId;
use tidemill_model::status::RaftTimings;
use tidemill_proto::pb;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::runtime::clock::{Clock, until_next};
use crate::runtime::raft::{HealthAlarm, Member, RaftLog, RaftStatus, raft_client};

/// Time between two looks at the log.
const TICK: Duration = Duration::from_millis(500);

const PROBE_INTERVAL: Duration = Duration::from_secs(2);
const PROBE_TIMEOUT: Duration = Duration::from_secs(4);

/// Number of slow round trips in a row that raise an alarm. A single one may include a handshake or a pause.
const SLOW_PROBES: u32 = 3;

const PAGE: &str = "docs/slow-clusters.md";

/// A coordinator's newest measurements.
#[derive(Debug)]
pub(crate) struct StallMeasurements {
    log: Arc<RaftLog>,
    wait: watch::Sender<DecisionWait>,
    peers: watch::Sender<BTreeMap<NodeId, PeerProbe>>,
}

#[derive(Debug, Default)]
struct DecisionWait {
    /// Added up tick by tick, so that this process's own pauses do not count.
    length: Duration,
    applied_index: u64,
    /// The number of proposals when the last entry was applied.
    proposals: u64,
    /// Whether this process has ever followed or been a leader.
    was_led: bool,
}

impl DecisionWait {
    fn tick(&mut self, is_led: bool, log: &RaftStatus) {
        let is_pending = log.last_log_index > log.applied_index || log.proposals > self.proposals;
        self.was_led |= is_led;
        let is_served = log.applied_index != self.applied_index || (is_led && !is_pending);
        if is_served && !log.awaits_epoch {
            self.length = Duration::ZERO;
            self.applied_index = log.applied_index;
            self.proposals = log.proposals;
        } else {
            self.length += TICK;
        }
    }
}

#[derive(Debug, Default)]
struct PeerProbe {
    name: String,
    /// `None` if the peer did not answer.
    round_trip: Option<Duration>,
    slow_in_row: u32,
    /// Whether the peer waits for a leader or a decision.
    is_waiting: bool,
}

impl StallMeasurements {
    pub(crate) fn new(log: Arc<RaftLog>) -> Self {
        Self { log, wait: watch::Sender::default(), peers: watch::Sender::default() }
    }

    pub(crate) fn timings(&self) -> RaftTimings {
        let mut timings = RaftTimings::default();
        timings.stalled_for = self.wait.borrow().length;
        timings.sync_time = self.log.sync_time();
        for peer in self.peers.borrow().values() {
            timings.round_trips.insert(peer.name.clone(), peer.round_trip);
        }
        timings
    }

    /// Describes this coordinator's stall; `None` if there is none, or another alarm explains it.
    pub(crate) fn alarm(&self) -> Option<String> {
        let timings = Some(self.timings()).filter(RaftTimings::is_stalled)?;
        if self.log.failure().borrow().is_some() || self.log.withheld().is_some() {
            return None;
        }
        let name = self.log.members().remove(&self.log.node_id())?.name;
        let seconds = timings.stalled_for.as_secs();
        let has_leader = self.log.is_led() && !self.log.status().awaits_epoch;
        let awaited = if has_leader { "a decision" } else { "a leader with a quorum" };
        let sync_ms = timings.sync_time?.as_millis();
        let round_trips = if timings.round_trips.is_empty() { "none".to_owned() } else { timings.round_trips_text() };
        Some(format!(
            "{name} has waited {seconds} s for {awaited} (sync of its log: {sync_ms} ms; round trips: {round_trips}); \
             start the coordinators that are down, or repair the slow disks or links; see {PAGE}"
        ))
    }

    /// Tells whether this coordinator has worked before, and now waits together with a majority.
    pub(crate) fn is_shared(&self) -> bool {
        let wait = self.wait.borrow();
        let peers = self.peers.borrow();
        let voters = self.log.voters();
        let waiting =
            voters.iter().filter(|id| **id == self.log.node_id() || peers.get(id).is_some_and(|peer| peer.is_waiting));
        wait.was_led && !wait.length.is_zero() && 2 * waiting.count() > voters.len()
    }
}

pub(crate) async fn watch_stall(stall: Arc<StallMeasurements>) {
    tokio::join!(keep_timing_decisions(&stall), keep_probing(&stall));
}

async fn keep_timing_decisions(stall: &StallMeasurements) {
    loop {
        sleep(until_next(TICK)).await;
        let is_led = stall.log.is_led();
        let log = stall.log.status();
        stall.wait.send_modify(|wait| wait.tick(is_led, &log));
        stall.log.note_concern(HealthAlarm::Stall, stall.alarm());
    }
}

async fn keep_probing(stall: &StallMeasurements) {
    // A leader has one heartbeat in flight, so its lease must last for two round trips.
    let round_trip_max = stall.log.settings().election_timeout_max / 2;
    loop {
        let mut members = stall.log.members();
        let own = members.remove(&stall.log.node_id()).unwrap_or_default();
        stall.peers.send_modify(|peers| peers.retain(|id, _| members.contains_key(id)));
        join_all(members.into_iter().map(|(id, member)| probe(stall, id, member, round_trip_max))).await;
        let has_slow_link = stall.peers.borrow().values().any(|peer| peer.slow_in_row >= SLOW_PROBES);
        let alarm = has_slow_link.then(|| {
            format!(
                "the round trips of {} ({}) exceed the {round_trip_max:?} that Raft's timers allow; repair the link, \
                 or if they are below 1 s, set coordinator.raft.election-timeout-max to four times the longest; \
                 see {PAGE}",
                own.name,
                stall.timings().round_trips_text()
            )
        });
        stall.log.note_concern(HealthAlarm::SlowLink, alarm);
        sleep(until_next(PROBE_INTERVAL)).await;
    }
}

async fn probe(stall: &StallMeasurements, id: NodeId, member: Member, round_trip_max: Duration) {
    // Raft's own connection is the one to measure, and stays ready for an election.
    let Some(mut client) = raft_client(stall.log.channels(), &member.raft_address) else { return };
    let clock = Clock::default();
    let asked = clock.now();
    let answer = timeout(PROBE_TIMEOUT, client.identify(pb::IdentifyRequest::default())).await;
    let stalled_ms = answer.ok().and_then(Result::ok).map(|answer| answer.get_ref().stalled_ms);
    let round_trip = stalled_ms.map(|_| clock.now().since(asked));
    stall.peers.send_modify(|peers| {
        let peer = peers.entry(id).or_default();
        peer.name = member.name;
        peer.round_trip = round_trip;
        peer.slow_in_row = if round_trip > Some(round_trip_max) { peer.slow_in_row.saturating_add(1) } else { 0 };
        // A single tick may have met an ordinary write.
        peer.is_waiting = stalled_ms.is_some_and(|millis| Duration::from_millis(millis) > TICK);
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the wait in ticks after each look: whether a leader is heard, the last and the applied index, and the
    /// number of proposals.
    fn waits(looks: &[(bool, u64, u64, u64)]) -> Vec<u128> {
        let mut wait = DecisionWait::default();
        let mut waits = Vec::new();
        for &(is_led, last_log_index, applied_index, proposals) in looks {
            let log = RaftStatus { last_log_index, applied_index, proposals, ..RaftStatus::default() };
            wait.tick(is_led, &log);
            waits.push(wait.length.as_millis() / TICK.as_millis());
        }
        waits
    }

    #[test]
    fn idle_coordinator_waits_only_without_a_leader() {
        let looks = [true, true, false, false, true].map(|is_led| (is_led, 5, 5, 0));
        assert_eq!(waits(&looks), [0, 0, 1, 2, 0]);
    }

    #[test]
    fn each_applied_entry_ends_the_wait() {
        assert_eq!(waits(&[(true, 6, 5, 0), (true, 6, 5, 0), (true, 7, 5, 0), (true, 8, 6, 0)]), [0, 1, 2, 0]);
    }

    #[test]
    fn elections_without_an_epoch_do_not_end_the_wait() {
        let mut wait = DecisionWait::default();
        for index in [6, 6, 7] {
            let log =
                RaftStatus { last_log_index: index, applied_index: index, awaits_epoch: true, ..RaftStatus::default() };
            wait.tick(true, &log);
        }
        assert_eq!(wait.length, 3 * TICK);
    }

    #[test]
    fn proposal_that_has_not_reached_the_log_counts() {
        assert_eq!(waits(&[(true, 5, 5, 1), (true, 5, 5, 2), (true, 6, 6, 2), (true, 6, 6, 2)]), [0, 1, 0, 0]);
    }
}
