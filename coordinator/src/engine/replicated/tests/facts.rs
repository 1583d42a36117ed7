//! Tests of format 10: numbered fields and packed checkpoints.

use std::collections::BTreeMap;
use std::time::Duration;

use expect_test::expect;
use tidemill_model::checkpoint::{CheckpointKind, CheckpointSettings, StateHandle, SubtaskState};
use tidemill_model::execution::{Failure, FailureKind};
use tidemill_model::facts::{Facts, FailureCause};
use tidemill_model::id::{AttemptNumber, CheckpointId, ExecutionVertexId};
use tidemill_model::job::JobSpec;
use tidemill_model::slot::SlotId;

use super::sharing::sized;
use super::{Log, checksum_in};
use crate::engine::fixture::{job_id, place_all, spec, task_manager};
use crate::engine::replicated::{CommandBody, FACTS_FORMAT, Response, TerminalJobStatus, UpkeepCommand};
use crate::runtime::codec;

type States = BTreeMap<ExecutionVertexId, SubtaskState>;

impl Log {
    fn with_format(version: u8) -> Self {
        let mut log = Self::led();
        log.apply(CommandBody::Upkeep(UpkeepCommand::RaiseFormat(version)));
        log
    }

    fn encode(&self, body: CommandBody) -> Vec<u8> {
        codec::encode(&self.state.entry_for(body))
    }

    fn apply_bytes(&mut self, entry: &[u8]) -> Response {
        self.apply(codec::decode("entry", entry).expect("decodes"))
    }

    /// Applies a command as a follower receives it, and returns its bytes.
    fn replicate(&mut self, body: CommandBody) -> Vec<u8> {
        let entry = self.encode(body);
        assert!(matches!(self.apply_bytes(&entry), Response::Done | Response::Submitted { .. }));
        entry
    }

    /// Returns a log of format 10 with a running job of two vertices.
    fn checkpointing(parallelism: u32, concurrent_max: u32) -> (Self, JobSpec) {
        let mut spec = sized(5, parallelism);
        spec.settings.checkpointing = Some(CheckpointSettings { concurrent_max, ..Default::default() });
        let host = task_manager(1);
        let slots: Vec<SlotId> = (0..parallelism).map(|index| SlotId { task_manager: host.id, index }).collect();
        let schedule = place_all(&spec.graph, AttemptNumber(0), &slots, &[(host.id, host)].into());
        let mut log = Self::with_format(FACTS_FORMAT);
        log.submit(&spec);
        log.replicate(CommandBody::RecordSchedule { job: spec.id, schedule });
        log.replicate(CommandBody::ReserveCheckpoints { job: spec.id, upto: CheckpointId(64) });
        (log, spec)
    }

    /// Completes a checkpoint, checks that its states are stored whole, and returns its entry.
    fn complete(&mut self, id: u64, states: &States) -> Vec<u8> {
        let entry = self.replicate(completion(id, states));
        assert!(self.state.jobs[&job_id(5)].checkpoints.completed[&CheckpointId(id)].states == *states);
        entry
    }
}

fn completion(id: u64, states: &States) -> CommandBody {
    CommandBody::CompleteCheckpoint {
        job: job_id(5),
        id: CheckpointId(id),
        attempts: states.keys().map(|subtask| (*subtask, AttemptNumber(0))).collect(),
        states: states.clone(),
        duration: Duration::ZERO,
        kind: CheckpointKind::Periodic,
    }
}

/// Gives each subtask a description of 700 bytes that all share, and a small state of its own.
fn states(spec: &JobSpec, counter: u64) -> States {
    let description: Vec<u8> = (0..700_u32).map(|at| (at * at / 7).to_le_bytes()[0]).collect();
    let state = |subtask: ExecutionVertexId| {
        let own = format!("subtask {} has counted {counter} records", subtask.subtask);
        (subtask, SubtaskState(vec![StateHandle::Inline(description.clone()), StateHandle::Inline(own.into())]))
    };
    spec.graph.execution_vertices().map(state).collect()
}

fn out_of_memory() -> Failure {
    Failure::new(FailureKind::ExecutorLost, "oh".to_owned()).with_cause(&FailureCause::OutOfMemory)
}

#[test]
fn facts_of_jobs_and_failures_are_read_from_format_10() {
    let mut log = Log::with_format(FACTS_FORMAT);
    let submission = CommandBody::SubmitJob { spec: Box::new(spec(5)) };
    let entry = log.replicate(submission.with_facts(Facts::of_planning(&["ab".to_owned()])));
    expect!["0b1d01030261620210"].assert_eq(&hex::encode(&entry[..9]));
    let entry = log.replicate(CommandBody::FailJob { job: job_id(5), cause: out_of_memory() });
    expect!["0b0710000000000005700080000000000000000b0401010d6f75745f6f665f6d656d6f72790000026f68"]
        .assert_eq(&hex::encode(entry));

    expect!["0d248168b4815fab"].assert_eq(&checksum_in(10, &log.state));
    let bytes = codec::encode_state(&log.state);
    let restored = codec::decode_state("state", &bytes).expect("decodes");
    assert_eq!(restored, log.state);
    let job = &restored.jobs[&job_id(5)];
    assert_eq!(restored.planning_warnings(job), ["ab"]);
    assert_eq!(job.history[1].cause.as_ref().and_then(Failure::cause), Some(FailureCause::OutOfMemory));

    log.end(&spec(5), TerminalJobStatus::Failed, 1);
    log.submit(&spec(6));
    log.apply(CommandBody::CancelJob { job: job_id(6) });
    log.end(&spec(6), TerminalJobStatus::Canceled, 1);
    assert!(log.state.facts.jobs.is_empty(), "a purged job leaves no facts");
}

#[test]
fn field_of_a_later_release_is_stored_unchanged() {
    let later: Facts = postcard::from_bytes(&[1, 99, 2, 7, 7]).expect("one field");
    let mut log = Log::with_format(FACTS_FORMAT);
    log.replicate(CommandBody::SubmitJob { spec: Box::new(spec(5)) }.with_facts(later.clone()));
    let restored = codec::decode_state("state", &codec::encode_state(&log.state)).expect("decodes");
    assert_eq!(restored.facts.jobs[&job_id(5)], later);
}

#[test]
fn entry_of_a_checkpoint_follows_the_change_at_any_parallelism() {
    for parallelism in [40, 1000] {
        let (mut log, spec) = Log::checkpointing(parallelism, 1);
        let subtasks = spec.graph.subtask_count();
        let mut current = states(&spec, 99);
        assert!(codec::encode(&completion(1, &current)).len() > 700 * subtasks);
        assert!(log.complete(1, &current).len() < 1000 + 30 * subtasks, "the first checkpoint");
        assert!(log.complete(2, &current).len() < 50, "nothing has changed");
        current.extend(states(&spec, 100).pop_last());
        assert!(log.complete(3, &current).len() < 80, "one subtask has changed");
        assert!(log.complete(4, &states(&spec, 12_345)).len() < 30 * subtasks, "all have changed");
    }
}

#[test]
fn packed_checkpoint_keeps_its_meaning() {
    let (mut log, spec) = Log::checkpointing(2, 1);
    log.complete(1, &states(&spec, 9));
    let stored = "0a1e1000000000000570008000000000000000020000000101020000020001000200040003\
                  0000c1050120c20516023130d9050801030000c1050120c20516023130d905080203\
                  0000c1050120c20516023130d9050803030000c1050120c20516023130d90508";
    assert_eq!(log.apply_bytes(&hex::decode(stored).unwrap()), Response::Done);
    assert!(log.state.jobs[&spec.id].checkpoints.completed[&CheckpointId(2)].states == states(&spec, 10));
}

#[test]
fn packed_checkpoint_is_superseded_once_its_base_is_gone() {
    for (concurrent_max, response) in [(1, Response::Superseded), (2, Response::Done)] {
        let (mut log, spec) = Log::checkpointing(2, concurrent_max);
        log.complete(1, &states(&spec, 1));
        let overtaken = log.encode(completion(3, &states(&spec, 3)));
        log.complete(2, &states(&spec, 2));
        assert_eq!(log.apply_bytes(&overtaken), response);
    }
}
