//! Pings the task managers' data ports, to learn of a death or a freeze long before the heartbeats time out.
//!
//! A task manager is pinged at each tick while it has no session, and while it holds a mirrored job or that job's
//! copies. Without a session, a refused ping proves its death. Silence only makes it a suspect: it gets no new work, and
//! jobs that have a current copy elsewhere leave it. Silence is added up tick by tick, so the leader's own pauses hardly
//! count.
//!
//! A firewall also refuses or stays silent. So nothing is concluded about a port that has never answered this
//! coordinator, apart from a refusal after `heartbeat.grace`. A port that fails while heartbeats go on counts as such again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tidemill_model::execution::TaskManagerLocation;
use tidemill_model::id::{JobId, TaskManagerId};
use tidemill_model::mutant::{self, Mutant};
use tidemill_model::time::Instant;

use super::{PingOutcome, ResourceManager, ResourceManagerAction, SessionState};
use crate::engine::leader::job_master::JobMasterEvent;
use crate::engine::leader::message::{CopyHosts, Silence};

/// Time between pings to a connected task manager whose port has not answered yet.
const UNREACHED_INTERVAL: Duration = Duration::from_secs(5);

/// Time between pings to any other, which would reveal a new firewall.
const REACHED_INTERVAL: Duration = Duration::from_secs(30);

/// The pings to one task manager.
#[derive(Debug, Clone)]
pub(super) struct PortWatch {
    pub(super) location: TaskManagerLocation,
    /// Whether the port has answered this coordinator.
    pub(super) is_reached: bool,
    is_in_flight: bool,
    /// Whether any ping has ended.
    has_outcome: bool,
    /// `None` before the first ping.
    last_ping: Option<Instant>,
    /// The start of the first ping that has failed since the last answer.
    failing_since: Option<Instant>,
    /// The time for which the leader has waited for a sign of life; `None` if it awaits none.
    silence: Option<Duration>,
}

impl PortWatch {
    pub(super) fn new(location: TaskManagerLocation, is_reached: bool) -> Self {
        Self {
            location,
            is_reached,
            is_in_flight: false,
            has_outcome: false,
            last_ping: None,
            failing_since: None,
            silence: None,
        }
    }

    pub(super) fn is_unreached(&self) -> bool {
        !self.is_reached && self.has_outcome
    }

    pub(super) fn note_life(&mut self) {
        self.silence = None;
    }

    fn is_silent_for(&self, limit: Duration) -> bool {
        self.is_reached && self.silence.is_some_and(|silence| silence >= limit)
    }
}

impl ResourceManager {
    /// Sends the pings that are due.
    pub(super) fn send_pings(&mut self, now: Instant, actions: &mut Vec<ResourceManagerAction>) {
        let pairs = self.pool.copies().values().flatten();
        let watched: BTreeSet<TaskManagerId> =
            pairs.flat_map(|(host, mirrors)| mirrors.iter().chain([host])).copied().collect();
        for (id, port) in &mut self.ports {
            let has_passed = |interval| port.last_ping.is_none_or(|last| now.since(last) >= interval);
            let is_due = match self.task_managers.get(id).map(|known| &known.link) {
                None => self.roll_call.has_begun() && !mutant::active(Mutant::NewLeaderDoesNotPing),
                Some(SessionState::Broken { since }) => port.is_reached || now.since(*since) >= self.settings.grace,
                Some(_) if port.is_reached => {
                    let is_in_doubt = port.silence.is_some() || port.failing_since.is_some();
                    watched.contains(id) || is_in_doubt || has_passed(REACHED_INTERVAL)
                }
                Some(_) => has_passed(UNREACHED_INTERVAL),
            };
            if is_due && !port.is_in_flight {
                port.is_in_flight = true;
                port.last_ping = Some(now);
                port.silence.get_or_insert_default();
                actions.push(ResourceManagerAction::Ping(port.location.clone()));
            }
        }
    }

    pub(super) fn pinged(&mut self, id: TaskManagerId, outcome: PingOutcome, actions: &mut Vec<ResourceManagerAction>) {
        let Some(port) = self.ports.get_mut(&id) else { return };
        port.is_in_flight = false;
        port.has_outcome = true;
        port.failing_since = port.failing_since.or(port.last_ping).filter(|_| outcome != PingOutcome::Answered);
        if let (Some(since), Some(known)) = (port.failing_since, self.task_managers.get(&id)) {
            port.is_reached &= known.heard.since(since) < self.settings.interval;
        }
        match outcome {
            PingOutcome::Answered | PingOutcome::Denied => {
                port.is_reached |= outcome == PingOutcome::Answered;
                port.note_life();
            }
            PingOutcome::Refused => {
                let is_trusted = port.is_reached || mutant::active(Mutant::AnyRefusalTrusted);
                let had_grace = |since| port.last_ping.is_some_and(|sent| sent.since(since) >= self.settings.grace);
                match self.task_managers.get(&id).map(|known| &known.link) {
                    None if is_trusted => self.lose(id, "its port refuses connections", actions),
                    Some(SessionState::Broken { since }) if is_trusted || had_grace(*since) => {
                        self.lose(id, "its stream broke and its port refuses connections", actions);
                    }
                    Some(_) | None => {}
                }
            }
            PingOutcome::Silent => {}
        }
    }

    /// Adds a tick's time to each silence, and gives up the silent task managers that have never reported.
    pub(super) fn count_silence(&mut self, elapsed: Duration, actions: &mut Vec<ResourceManagerAction>) {
        for silence in self.ports.values_mut().filter_map(|port| port.silence.as_mut()) {
            *silence += elapsed.min(self.settings.tick * 2);
        }
        // A connected task manager is lost after the same silence, if that begins just before a heartbeat.
        let limit = self.settings.timeout.saturating_sub(self.settings.interval).max(self.settings.timeout / 2);
        let unreported = self.ports.iter().filter(|(id, _)| !self.task_managers.contains_key(id));
        let lost: Vec<TaskManagerId> =
            unreported.filter(|(_, port)| port.is_silent_for(limit)).map(|(id, _)| *id).collect();
        for id in lost {
            self.lose(id, &format!("no answer to the new leader for {} ms", limit.as_millis()), actions);
        }
    }

    /// Tells the mirrored jobs which task managers are silent, and withholds the slots of those that may be gone.
    pub(super) fn publish_silence(&mut self, now: Instant, actions: &mut Vec<ResourceManagerAction>) {
        let limit = if mutant::active(Mutant::SuspectsAtOnce) { self.settings.tick } else { self.settings.suspicion };
        let mut silent: BTreeMap<TaskManagerId, Silence> = BTreeMap::new();
        for (id, port) in self.ports.iter().filter(|(_, port)| port.is_silent_for(limit / 2)) {
            silent.insert(*id, if port.is_silent_for(limit) { Silence::Suspected } else { Silence::Late });
        }
        // The task managers of a frozen zone time out one by one, and a job must not move from one to the next.
        let overdue = self.settings.interval.saturating_add(self.settings.timeout) / 2;
        let withheld = self
            .task_managers
            .iter()
            .filter(|(id, known)| silent.get(id) == Some(&Silence::Suspected) || now.since(known.heard) > overdue);
        self.pool.withhold(withheld.map(|(id, _)| *id).collect());
        if self.silent != silent {
            self.silent = silent;
            for job in self.pool.copies().keys() {
                actions.push(ResourceManagerAction::Tell(*job, JobMasterEvent::HostsSilent(self.silent.clone())));
            }
        }
    }

    pub(super) fn note_copies(&mut self, job: JobId, copies: CopyHosts, actions: &mut Vec<ResourceManagerAction>) {
        let silent = if copies.is_empty() { BTreeMap::new() } else { self.silent.clone() };
        actions.push(ResourceManagerAction::Tell(job, JobMasterEvent::HostsSilent(silent)));
        self.pool.set_copies(job, copies);
    }
}
