//! Tests of the job master that compare complete action lists.

mod activity;
mod checkpoints;
mod cleaning;
mod committing;
mod descriptions;
mod ending;
mod expiring;
mod inheritance;
mod mirrors;
mod moves;
mod ownership;
mod regions;
mod relocation;
mod restarting;
mod scheduling;
mod shrinking;
mod slot_sharing;
mod stopping;
mod suspicion;
mod takeover;
mod unfit_hosts;
mod warming;

use std::time::Duration;

use expect_test::Expect;
use tidemill_model::execution::{ExecutionState, FailureKind, TerminalState};
use tidemill_model::id::TaskManagerId;
use tidemill_model::job::JobSpec;
use tidemill_model::job_graph::Partitioning;
use tidemill_model::protocol::{FinalizationKind, FinalizationReport};
use tidemill_model::slot::SlotId;
use tidemill_model::time::{Instant, Timestamp};

use super::{JobMaster, JobMasterAction, JobMasterEvent, JobMasterSettings, StorageResponse};
use crate::engine::fixture::{attempt, failure, report, schedule, spec, task_manager};
use crate::engine::leader::message::JobReport;
use crate::engine::leader::resource_manager::ResourceManagerEvent;
use crate::engine::leader::slot_pool::SlotRequestId;
use crate::engine::replicated::{CommandBody, JobState, Response};

const SETTINGS: JobMasterSettings = JobMasterSettings {
    reconcile_timeout: Duration::from_secs(10),
    history_size: 10,
    late_writes: Duration::from_secs(2),
    slot_wait: None,
    spread_wait: Duration::from_secs(10),
    slow_barrier: Duration::from_secs(1),
};

/// Two pipelines side by side, one on each task manager: `v0[i]` forwards to `v1[i]`.
fn pipelines() -> JobSpec {
    let mut spec = spec(5);
    spec.graph.edges[0].partitioning = Partitioning::Forward;
    spec
}

/// A master whose proposals are applied at once, unless the test holds them back.
struct Harness {
    spec: JobSpec,
    master: JobMaster,
    now: Duration,
    /// The time at which proposals are applied.
    stamp: Timestamp,
    /// Id of the last slot request.
    request: SlotRequestId,
}

impl Harness {
    fn new() -> Self {
        Self::inherit(JobState::new(spec(5), Timestamp(1)))
    }

    fn inherit(job: JobState) -> Self {
        let spec = job.spec.clone();
        Self {
            spec,
            master: JobMaster::new(SETTINGS, job, Instant::default()),
            now: Duration::ZERO,
            stamp: Timestamp(9),
            request: SlotRequestId::default(),
        }
    }

    /// Returns the replicated state of a job running on [`schedule`] with attempt 0.
    fn running_job() -> JobState {
        let mut job = JobState::new(spec(5), Timestamp(1));
        let schedule = schedule(&job.spec, 0);
        let body = CommandBody::RecordSchedule { job: job.spec.id, schedule };
        assert_eq!(job.apply(&body, Timestamp(2)), Response::Done);
        job
    }

    /// Creates a job with both task managers registered and all four attempts running.
    fn running() -> Self {
        Self::run(spec(5))
    }

    fn run(spec: JobSpec) -> Self {
        let mut harness = Self::inherit(JobState::new(spec, Timestamp(1)));
        harness.register(1, vec![]);
        harness.register(2, vec![]);
        harness.grant();
        for (vertex, subtask) in [(0, 0), (0, 1), (1, 0), (1, 1)] {
            harness.change(vertex, subtask, ExecutionState::Running);
        }
        harness
    }

    fn step(&mut self, event: JobMasterEvent) -> String {
        let mut lines = String::new();
        let mut events = vec![event];
        while let Some(event) = events.pop() {
            for action in self.master.step(Instant::from_origin(self.now), event) {
                if !is_silent(&action) {
                    lines += &describe(&action);
                    lines.push('\n');
                }
                if let JobMasterAction::Ask(ResourceManagerEvent::SlotsRequested { request, .. }) = action {
                    self.request = request;
                }
                if let JobMasterAction::Describe { checkpoint, .. } = action {
                    let described = StorageResponse::Described(checkpoint, Ok(()));
                    events.insert(0, JobMasterEvent::StorageAnswered(described));
                    continue;
                }
                if let JobMasterAction::Propose(body) = action {
                    let mut replica = self.master.job().clone();
                    let response = replica.apply(&body, self.stamp);
                    events.insert(0, JobMasterEvent::Applied { body, stamp: self.stamp, response });
                }
            }
        }
        lines
    }

    fn check(&mut self, event: JobMasterEvent, expected: Expect) {
        expected.assert_eq(&self.step(event));
    }

    fn register(&mut self, n: u128, attempts: Vec<tidemill_model::execution::AttemptReport>) -> String {
        let report = JobReport { attempts, ..JobReport::default() };
        self.step(JobMasterEvent::TaskManagerRegistered { location: task_manager(n), report })
    }

    fn grant(&mut self) -> String {
        self.step(granted_slots(self.request, &[(1, 0), (2, 0)]))
    }

    /// Answers the last request with these slots, given as task manager and index.
    fn grant_slots(&mut self, slots: &[(u128, u32)]) -> String {
        self.step(granted_slots(self.request, slots))
    }

    /// Grants slots 0 and 1 of task managers 1 and 2, in the pool's order.
    fn grant_four(&mut self) -> String {
        self.step(granted_slots(self.request, &[(1, 0), (2, 0), (1, 1), (2, 1)]))
    }

    /// Grants two slots and returns the actions without applying proposals.
    fn grant_unapplied(&mut self) -> String {
        self.step_unapplied(granted_slots(self.request, &[(1, 0), (2, 0)]))
    }

    /// Handles an event and returns the actions without applying proposals.
    fn step_unapplied(&mut self, event: JobMasterEvent) -> String {
        let actions = self.master.step(Instant::from_origin(self.now), event);
        actions.iter().filter(|action| !is_silent(action)).map(|action| describe(action) + "\n").collect()
    }

    fn change(&mut self, vertex: u32, subtask: u32, state: ExecutionState) -> String {
        let current = self.master.job().last_attempt.map_or(0, |attempt| attempt.0);
        let report = report(attempt(&self.spec, vertex, subtask, current), state);
        self.step(JobMasterEvent::AttemptChanged { task_manager: host(subtask), report })
    }

    fn fail(&mut self, vertex: u32, subtask: u32, kind: FailureKind) -> String {
        self.change(vertex, subtask, ExecutionState::Terminal(TerminalState::Failed(failure(kind))))
    }

    /// Reports all attempts with this number as cancelled.
    fn stopped(&mut self, number: u32) -> String {
        let mut lines = String::new();
        for (vertex, subtask) in [(0, 0), (0, 1), (1, 0), (1, 1)] {
            let state = ExecutionState::Terminal(TerminalState::Canceled);
            let report = report(attempt(&self.spec, vertex, subtask, number), state);
            lines += &self.step(JobMasterEvent::AttemptChanged { task_manager: host(subtask), report });
        }
        lines
    }

    fn finalized(&mut self, n: u128, kind: FinalizationKind, outcome: Option<FailureKind>) -> String {
        let report = FinalizationReport { job: self.spec.id, kind, failure: outcome.map(failure) };
        self.step(JobMasterEvent::Finalized { task_manager: task_manager(n).id, report })
    }

    fn running_reports(&self, subtask: u32) -> Vec<tidemill_model::execution::AttemptReport> {
        [0, 1].map(|vertex| report(attempt(&self.spec, vertex, subtask, 0), ExecutionState::Running)).into()
    }

    fn tick_after(&mut self, duration: Duration) -> String {
        self.now += duration;
        self.step(JobMasterEvent::Tick)
    }

    fn status(&self) -> &'static str {
        self.master.job().status.name()
    }
}

fn granted_slots(request: SlotRequestId, slots: &[(u128, u32)]) -> JobMasterEvent {
    let slot = |&(n, index): &(u128, u32)| SlotId { task_manager: task_manager(n).id, index };
    let slots = slots.iter().map(slot).collect();
    let locations = [1, 2, 3].map(|n| (task_manager(n).id, task_manager(n))).into();
    JobMasterEvent::SlotsGranted { request, slots, locations }
}

/// Subtask i runs on task manager i + 1.
fn host(subtask: u32) -> TaskManagerId {
    task_manager(u128::from(subtask) + 1).id
}

fn name(id: TaskManagerId) -> String {
    format!("tm-{}", id.0.as_u128())
}

/// Tells whether transcripts omit the action. Notes duplicate other actions, and a metadata write precedes every
/// completion. `activity.rs` and `descriptions.rs` test both.
fn is_silent(action: &JobMasterAction) -> bool {
    matches!(
        action,
        JobMasterAction::Note(_)
            | JobMasterAction::Describe { .. }
            | JobMasterAction::Ask(
                ResourceManagerEvent::EntitlementChanged { .. } | ResourceManagerEvent::SpareSlotsChanged { .. }
            )
    )
}

#[expect(clippy::wildcard_enum_match_arm, reason = "the name describes all other commands")]
fn describe(action: &JobMasterAction) -> String {
    match action {
        JobMasterAction::Propose(body) => match body {
            CommandBody::RecordSchedule { schedule, .. } => format!("propose schedule {schedule}"),
            CommandBody::RecordTerminal { ended, .. } => {
                let ended: Vec<_> = ended.iter().map(|(a, _)| format!("{}#{}", a.vertex, a.attempt)).collect();
                format!("propose terminal {}", ended.join(" "))
            }
            CommandBody::RecordTakeover { adopted, restarted, .. } => {
                format!("propose takeover adopted={adopted} restarted={restarted}")
            }
            CommandBody::FailOver { failed, cause, .. } => {
                let failed: Vec<String> = failed.iter().map(ToString::to_string).collect();
                format!("propose failover of {}: {cause}", failed.join(" "))
            }
            CommandBody::Relocate { leaving, reason, .. } => {
                let leaving: Vec<String> = leaving.iter().map(ToString::to_string).collect();
                format!("propose relocation of {}: {reason}", leaving.join(" "))
            }
            CommandBody::ReserveCheckpoints { upto, .. } => format!("propose reserve checkpoints up to {upto}"),
            CommandBody::CompleteCheckpoint { id, .. } => format!("propose complete checkpoint {id}"),
            CommandBody::RecordNotified { checkpoint, .. } => format!("propose notified {checkpoint}"),
            CommandBody::RecordGarbageDeleted { garbage, .. } => format!("propose deleted {garbage}"),
            CommandBody::StartCommitting { checkpoint: Some(id), .. } => format!("propose StartCommitting {id}"),
            CommandBody::FailJob { cause, .. } => format!("propose fail: {cause}"),
            CommandBody::EndJob { ending, .. } => format!("propose end {ending:?}"),
            _ => format!("propose {}", body.name()),
        },
        JobMasterAction::Ask(ResourceManagerEvent::SlotsRequested { requirements, .. }) => {
            format!("request {requirements}")
        }
        JobMasterAction::Ask(ResourceManagerEvent::SlotsReturned { slots, .. }) => {
            let slots: Vec<String> =
                slots.keys().map(|slot| format!("{}/{}", name(slot.task_manager), slot.index)).collect();
            format!("return {}", slots.join(" "))
        }
        JobMasterAction::DeleteFiles(garbage) => format!("delete {garbage}"),
        JobMasterAction::Ask(ResourceManagerEvent::FewerSlotsSuffice { count, .. }) => format!("accept {count}"),
        JobMasterAction::ListFiles => "list files".to_owned(),
        JobMasterAction::Describe { checkpoint, .. } => format!("describe checkpoint {checkpoint}"),
        JobMasterAction::Note(note) => format!("note {note:?}"),
        JobMasterAction::Ask(ResourceManagerEvent::SlotsReleased { .. }) => "release slots".to_owned(),
        JobMasterAction::Ask(ResourceManagerEvent::MirrorHostsWanted { .. }) => "find mirrors".to_owned(),
        JobMasterAction::Ask(ResourceManagerEvent::CopiesChanged { copies, .. }) => {
            format!("watch {} hosts", copies.len())
        }
        JobMasterAction::Ask(ResourceManagerEvent::HostLeft { task_manager, .. }) => {
            format!("leave {}", name(*task_manager))
        }
        JobMasterAction::Ask(event) => panic!("a job master asks only about slots: {event:?}"),
        JobMasterAction::Ended => "ended".to_owned(),
        JobMasterAction::Send { task_manager, command } => {
            format!("{} <- {command}", name(*task_manager))
        }
    }
}
