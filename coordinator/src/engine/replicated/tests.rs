//! Tests of the state machine's rules, using log entries that would violate them.

mod facts;
pub(crate) mod sharing;

use std::collections::BTreeSet;
use std::time::Duration;

use expect_test::expect;
use tidemill_model::checkpoint::CheckpointSettings;
use tidemill_model::execution::{FailureKind, TerminalState};
use tidemill_model::id::{BlobId, CheckpointId, ExecutionVertexId, LeaderEpoch, NodeId, TaskManagerId};
use tidemill_model::job::{ArtifactProgram, JobSpec, JobStatus, Program};
use tidemill_model::time::Timestamp;
use uuid::Uuid;

use super::{ClusterState, Command, CommandBody, JobState, Response, TerminalJobStatus};
use crate::engine::fixture::{attempt, failure, finished, job_id, schedule, spec};
use crate::runtime::codec;

/// Returns the bytes in which a format before the base format has stored a state, and checks that they are read whole.
pub(super) fn stored_in(version: u8, state: &ClusterState) -> Vec<u8> {
    fn bytes(part: &impl serde::Serialize) -> Vec<u8> {
        postcard::to_stdvec(part).expect("encodes")
    }
    let reshapes: Vec<_> = state.jobs.values().map(|job| &job.reshaping).collect();
    // Version 2 always has the security state, so that is no option there.
    let security = bytes(&state.security)[usize::from(version == 2)..].to_vec();
    let parts = [
        (1, bytes(state)),
        (2, security),
        (4, bytes(&state.operations)),
        (5, bytes(&state.job_keys)),
        (6, bytes(&reshapes)),
        (7, bytes(&state.upkeep)),
        (8, bytes(&state.sharing)),
        (10, bytes(&state.facts)),
    ];
    let parts = parts.into_iter().filter(|(since, _)| *since <= version).flat_map(|(_, part)| part);
    let stored: Vec<u8> = [version].into_iter().chain(parts).collect();
    assert_eq!(codec::decode_state("state", &stored).expect("decodes"), *state);
    assert_eq!(codec::decode_state("state", &codec::encode_state(state)).expect("decodes"), *state);
    stored
}

/// Returns the checksum of the bytes of [`stored_in`].
pub(super) fn checksum_in(version: u8, state: &ClusterState) -> String {
    format!("{:016x}", codec::checksum_of_encoded(&stored_in(version, state)))
}

pub(super) struct Log {
    pub(super) state: ClusterState,
    index: u64,
}

impl Log {
    /// Returns a state whose epoch began at index 1, in term 1.
    pub(super) fn led() -> Self {
        let mut log = Self { state: ClusterState::default(), index: 0 };
        assert_eq!(log.lead(1, 1), Response::Started(LeaderEpoch(1)));
        log
    }

    fn lead(&mut self, term: u64, elected: u64) -> Response {
        let body = CommandBody::LeaderStarted { node: NodeId(1), term: elected };
        self.entry(term, Command { epoch: LeaderEpoch(0), stamp: Timestamp(1000), body })
    }

    fn entry(&mut self, term: u64, command: Command) -> Response {
        self.index += 1;
        let response = self.state.apply(self.index, term, &command);
        self.state.check_invariants().expect("invariants hold after each entry");
        response
    }

    pub(super) fn apply(&mut self, body: CommandBody) -> Response {
        let stamp = Timestamp(1000 + self.index);
        self.entry(1, Command { epoch: self.state.epoch, stamp, body })
    }

    fn submit(&mut self, spec: &JobSpec) -> Response {
        self.apply(CommandBody::SubmitJob { spec: Box::new(spec.clone()) })
    }

    fn status(&self, spec: &JobSpec) -> &'static str {
        self.state.jobs[&spec.id].status.name()
    }

    fn run(&mut self, spec: &JobSpec) {
        self.submit(spec);
        let schedule = schedule(spec, 0);
        assert_eq!(self.apply(CommandBody::RecordSchedule { job: spec.id, schedule }), Response::Done);
    }

    pub(super) fn finish_all(&mut self, spec: &JobSpec) {
        let ended = [(0, 0), (0, 1), (1, 0), (1, 1)].map(|(v, s)| (attempt(spec, v, s, 0), finished()));
        assert_eq!(self.apply(CommandBody::RecordTerminal { job: spec.id, ended: ended.into() }), Response::Done);
    }

    fn end(&mut self, spec: &JobSpec, ending: TerminalJobStatus, history_size: u32) -> Response {
        self.apply(CommandBody::EndJob { job: spec.id, ending, history_size })
    }
}

/// Returns the first subtask of the first vertex.
fn one() -> BTreeSet<ExecutionVertexId> {
    [attempt(&spec(5), 0, 0, 0).vertex].into()
}

#[test]
fn a_command_of_an_older_leadership_is_stale() {
    let mut log = Log::led();
    let old = log.state.epoch;
    assert_eq!(log.lead(2, 2), Response::Started(LeaderEpoch(2)));
    let body = CommandBody::SubmitJob { spec: Box::new(spec(5)) };
    let response = log.entry(2, Command { epoch: old, stamp: Timestamp(1), body });
    assert_eq!(response, Response::Stale { current: LeaderEpoch(2) });
    assert!(log.state.jobs.is_empty());
}

#[test]
fn delayed_leader_started_entry_does_not_fence_the_live_leader() {
    let mut log = Log::led();
    log.lead(3, 3);
    assert_eq!(log.lead(3, 2), Response::Lingered);
    assert_eq!(log.state.epoch, LeaderEpoch(2));
}

#[test]
fn the_replicated_clock_never_goes_back() {
    let mut log = Log::led();
    log.submit(&spec(5));
    let before = log.state.now;
    let body = CommandBody::SubmitJob { spec: Box::new(spec(6)) };
    log.entry(1, Command { epoch: log.state.epoch, stamp: Timestamp(1), body });
    assert_eq!(log.state.now, before);
}

#[test]
fn repeated_submission_is_idempotent_and_other_content_conflicts() {
    let mut log = Log::led();
    assert_eq!(log.submit(&spec(5)), Response::Submitted { created: true });
    assert_eq!(log.submit(&spec(5)), Response::Submitted { created: false });
    let other = JobSpec { name: "other".into(), ..spec(5) };
    assert_eq!(log.submit(&other), Response::Conflict);
    assert_eq!(log.state.jobs.len(), 1);
}

#[test]
fn a_job_whose_artifact_no_majority_holds_is_refused() {
    let mut log = Log::led();
    let artifact = BlobId([7; 32]);
    let program = tidemill_model::job::ArtifactProgram {
        artifact,
        name: "p".into(),
        args: vec![],
        environment: Default::default(),
        working_directory: "/".into(),
        execute_index: 0,
        earlier_results: vec![],
    };
    let spec = JobSpec { program: Program::Artifact(program), ..spec(5) };
    assert_eq!(log.submit(&spec), Response::BlobMissing(artifact));
    log.apply(CommandBody::RegisterBlob { blob: artifact, size_bytes: 3, holders: [NodeId(1)].into() });
    assert_eq!(log.submit(&spec), Response::Submitted { created: true });
}

#[test]
fn job_finishes_only_after_committing_and_stays_finished() {
    let mut log = Log::led();
    let spec = spec(5);
    log.run(&spec);
    let refused = |status: &str| Response::Refused { status: status.into() };
    assert_eq!(log.end(&spec, TerminalJobStatus::Finished, 10), refused("RUNNING"));
    assert_eq!(log.apply(CommandBody::StartCommitting { job: spec.id, checkpoint: None }), refused("RUNNING"));
    log.finish_all(&spec);
    assert_eq!(log.apply(CommandBody::StartCommitting { job: spec.id, checkpoint: None }), Response::Done);
    assert_eq!(log.apply(CommandBody::CancelJob { job: spec.id }), refused("COMMITTING"));
    assert_eq!(log.end(&spec, TerminalJobStatus::Finished, 10), Response::Done);
    let cause = failure(FailureKind::Io);
    for body in [
        CommandBody::CancelJob { job: spec.id },
        CommandBody::FailJob { job: spec.id, cause: cause.clone() },
        CommandBody::FailOver { job: spec.id, failed: one(), cause },
        CommandBody::RecordSchedule { job: spec.id, schedule: schedule(&spec, 1) },
        CommandBody::EndJob { job: spec.id, ending: TerminalJobStatus::Failed, history_size: 10 },
    ] {
        assert_eq!(log.apply(body), refused("FINISHED"));
    }
    let JobStatus::Finished(result) = &log.state.jobs[&spec.id].status else { panic!("it is finished") };
    assert_eq!(result.accumulators["lines"], 8);
    expect![[r#"[("CREATED", 1001), ("RUNNING", 1002), ("COMMITTING", 1006), ("FINISHED", 1008)]"#]].assert_eq(
        &format!("{:?}", log.state.jobs[&spec.id].history.iter().map(|e| (&e.status, e.at.0)).collect::<Vec<_>>()),
    );
}

#[test]
fn repeated_or_superseded_attempt_results_are_ignored() {
    let mut log = Log::led();
    let spec = spec(5);
    log.run(&spec);
    let first = attempt(&spec, 0, 0, 0);
    log.apply(CommandBody::RecordTerminal { job: spec.id, ended: vec![(first, finished())] });
    log.apply(CommandBody::RecordTerminal { job: spec.id, ended: vec![(first, TerminalState::Canceled)] });
    assert_eq!(log.state.jobs[&spec.id].terminal[&first.vertex], finished());
    log.apply(CommandBody::FailOver { job: spec.id, failed: one(), cause: failure(FailureKind::ExecutorLost) });
    assert_eq!(log.apply(CommandBody::RecordSchedule { job: spec.id, schedule: schedule(&spec, 1) }), Response::Done);
    log.apply(CommandBody::RecordTerminal { job: spec.id, ended: vec![(first, finished())] });
    assert!(log.state.jobs[&spec.id].terminal.is_empty());
}

#[test]
fn attempt_numbers_are_never_used_twice() {
    let mut log = Log::led();
    let spec = spec(5);
    log.run(&spec);
    log.apply(CommandBody::FailOver { job: spec.id, failed: one(), cause: failure(FailureKind::ExecutorLost) });
    let again = log.apply(CommandBody::RecordSchedule { job: spec.id, schedule: schedule(&spec, 0) });
    assert_eq!(again, Response::Refused { status: "RESTARTING".into() });
    assert_eq!(log.status(&spec), "RESTARTING");
}

#[test]
fn relocation_does_not_count_for_the_restart_strategy() {
    let mut log = Log::led();
    let spec = spec(5);
    log.run(&spec);
    let relocate = |leaving| CommandBody::Relocate { job: spec.id, leaving, reason: "tm-1 is draining".into() };
    // More relocations than the restart strategy allows failures.
    for attempt in 1..=5 {
        assert_eq!(log.apply(relocate(one())), Response::Done);
        let job = &log.state.jobs[&spec.id];
        assert_eq!((job.status.name(), job.awaiting.len(), job.pause), ("RESTARTING", 4, Duration::ZERO));
        assert_eq!(log.apply(relocate(one())), Response::Refused { status: "RESTARTING".into() });
        let schedule = schedule(&spec, attempt);
        assert_eq!(log.apply(CommandBody::RecordSchedule { job: spec.id, schedule }), Response::Done);
    }
    assert_eq!(log.state.jobs[&spec.id].restarts, 5);
}

#[test]
fn drain_lasts_until_undrain_and_old_drains_expire() {
    let mut log = Log::led();
    let id = |n| TaskManagerId(Uuid::from_u128(n));
    let set = |n, draining| CommandBody::SetDraining { task_manager: id(n), draining };
    for n in [7, 8, 7] {
        assert_eq!(log.apply(set(n, true)), Response::Done);
    }
    let since: Vec<_> = log.state.draining.iter().map(|(&id, &since)| (id, since)).collect();
    assert_eq!(since, [(id(7), Timestamp(1001)), (id(8), Timestamp(1002))], "the repetition changes nothing");
    log.apply(set(8, false));
    log.apply(set(9, false));
    assert!(log.state.draining.keys().eq([&id(7)]));
    for n in 100..1124 {
        log.apply(set(n, true));
    }
    assert_eq!(log.state.draining.len(), 1024);
    assert!(!log.state.draining.contains_key(&id(7)));
}

#[test]
fn ended_job_with_pending_cleanup_holds_no_slots() {
    let mut log = Log::led();
    let [spec, later] = [5, 6].map(spec);
    log.run(&spec);
    log.apply(CommandBody::CancelJob { job: spec.id });
    log.state.jobs.get_mut(&spec.id).unwrap().checkpoints.garbage.insert("1/0/v0[0]".into(), CheckpointId(1));
    assert_eq!(log.state.scheduled_slots().count(), 4, "it is being cancelled");
    log.end(&spec, TerminalJobStatus::Canceled, 10);
    assert_eq!((log.state.unfinished().count(), log.state.scheduled_slots().count()), (1, 0));
    log.run(&later);
    assert!(log.state.scheduled_slots().all(|(_, holder)| holder == later.id), "they are another's now");
}

#[test]
fn job_ids_older_than_the_retained_history_are_refused() {
    let mut log = Log::led();
    for ms in [5, 6] {
        let spec = spec(ms);
        log.submit(&spec);
        log.apply(CommandBody::CancelJob { job: spec.id });
        assert_eq!(log.end(&spec, TerminalJobStatus::Canceled, 1), Response::Done);
    }
    assert_eq!(log.state.jobs.keys().copied().collect::<Vec<_>>(), vec![job_id(6)]);
    assert_eq!(log.submit(&spec(5)), Response::Expired);
    assert_eq!(log.submit(&spec(7)), Response::Submitted { created: true });
}

#[test]
fn last_ended_job_is_retained_even_with_history_size_zero() {
    let mut log = Log::led();
    let mut uncleaned = spec(5);
    uncleaned.settings.checkpointing = Some(CheckpointSettings::default());
    log.run(&uncleaned);
    for (spec, history_size) in [(uncleaned, 1), (spec(6), 1), (spec(7), 0)] {
        log.submit(&spec);
        log.apply(CommandBody::CancelJob { job: spec.id });
        assert_eq!(log.end(&spec, TerminalJobStatus::Canceled, history_size), Response::Done);
        assert!(log.state.jobs.contains_key(&spec.id), "its client finds its result");
    }
    assert!(log.state.jobs.keys().eq(&[5, 7].map(job_id)), "one has files to delete, the other is the last");
}

#[test]
fn history_grows_for_a_service_only_while_its_jobs_are_small() {
    for (argument_bytes, size, grown) in [(1000, 10, 100), (1000, 51, 510), (1 << 20, 10, 32), (1 << 20, 40, 40)] {
        let mut program = ArtifactProgram {
            artifact: BlobId([7; 32]),
            name: "program".into(),
            args: vec!["x".repeat(argument_bytes)],
            environment: [].into(),
            working_directory: "/".into(),
            execute_index: 0,
            earlier_results: Vec::new(),
        };
        program.set_request("digest".to_owned());
        let mut state = ClusterState::default();
        for ms in 1..=50 {
            let spec = JobSpec { program: Program::Artifact(program.clone()), ..spec(ms) };
            state.ended.push_back(spec.id);
            state.jobs.insert(spec.id, JobState::new(spec, Timestamp(ms)));
        }
        assert_eq!(state.history_size_for_services(size, Timestamp(100)), grown);
    }
}

#[test]
fn a_client_whose_clock_is_ahead_does_not_lock_out_other_clients() {
    let mut log = Log::led();
    let two_hours = 2 * 3_600_000;
    // The replicated clock is at about 1000 ms.
    for ms in [two_hours, 1000, 1001, 1002] {
        let spec = spec(ms);
        assert_eq!(log.submit(&spec), Response::Submitted { created: true }, "made at {ms} ms");
        log.apply(CommandBody::CancelJob { job: spec.id });
        assert_eq!(log.end(&spec, TerminalJobStatus::Canceled, 1), Response::Done);
        assert!(log.state.jobs.contains_key(&spec.id), "its client finds its result");
    }
    let early = spec(two_hours);
    assert_eq!(log.submit(&early), Response::Submitted { created: false }, "a repetition is recognised");
    log.state.now = Timestamp(two_hours);
    let last = spec(1003);
    log.submit(&last);
    log.apply(CommandBody::CancelJob { job: last.id });
    log.end(&last, TerminalJobStatus::Canceled, 1);
    assert_eq!(log.submit(&early), Response::Expired, "its time has come, and it is forgotten like any other");
}

#[test]
fn job_id_dated_over_a_day_ahead_is_refused_with_the_clock_skew() {
    let mut log = Log::led();
    let day = 24 * 3_600_000;
    log.state.now = Timestamp(5000);
    assert_eq!(log.submit(&spec(5000 + day)), Response::Submitted { created: true });
    assert_eq!(log.submit(&spec(5001 + day)), Response::MadeAhead { by: Duration::from_millis(day + 1) });
    // After a week without commands, the submission's own stamp advances the clock.
    let body = CommandBody::SubmitJob { spec: Box::new(spec(7 * day)) };
    let submitted = log.entry(1, Command { epoch: log.state.epoch, stamp: Timestamp(7 * day), body });
    assert_eq!(submitted, Response::Submitted { created: true });
}

#[test]
fn recent_unreferenced_blob_is_retained() {
    let mut log = Log::led();
    let old = BlobId([1; 32]);
    let fresh = BlobId([2; 32]);
    log.apply(CommandBody::RegisterBlob { blob: old, size_bytes: 3, holders: [NodeId(1)].into() });
    log.state.now = Timestamp(700_000);
    log.apply(CommandBody::RegisterBlob { blob: fresh, size_bytes: 3, holders: [NodeId(1)].into() });
    for spec in [5, 6].map(spec) {
        log.submit(&spec);
        log.apply(CommandBody::CancelJob { job: spec.id });
        assert_eq!(log.end(&spec, TerminalJobStatus::Canceled, 1), Response::Done);
    }
    assert_eq!(log.state.blobs.keys().copied().collect::<Vec<_>>(), vec![fresh]);
}

#[test]
fn a_takeover_is_recorded_once_per_leadership_and_job() {
    let mut log = Log::led();
    let spec = spec(5);
    log.run(&spec);
    log.apply(CommandBody::RecordTakeover { job: spec.id, adopted: 4, restarted: 0 });
    log.apply(CommandBody::RecordTakeover { job: spec.id, adopted: 0, restarted: 0 });
    assert_eq!(log.state.takeovers.len(), 1);
    assert_eq!(log.state.takeovers[0].adopted, 4);
}

#[test]
fn durable_bytes_of_commands_and_state_never_change() {
    let mut log = Log::led();
    let spec = spec(5);
    log.run(&spec);
    log.finish_all(&spec);
    let command = Command {
        epoch: LeaderEpoch(3),
        stamp: Timestamp(4),
        body: CommandBody::FailOver { job: spec.id, failed: one(), cause: failure(FailureKind::TaskManagerLost) },
    };
    let bytes = codec::encode(&command);
    let hex: String = hex::encode(&bytes);
    expect!["0b03040610000000000005700080000000000000000100000500000662726f6b656e"].assert_eq(&hex);
    assert_eq!(codec::decode::<Command>("command", &bytes).expect("decodes"), command);
    let first_version = [&[1], &bytes[1..]].concat();
    assert_eq!(codec::decode::<Command>("command", &first_version).expect("decodes"), command);
    expect!["52a3ff31a16d197c"].assert_eq(&checksum_in(1, &log.state));
    stored_in(6, &log.state);
}

#[test]
fn savepoint_operations_are_read_from_format_version_4() {
    use super::{OperationCommand, OperationKind};
    let kind = OperationKind::Savepoint(spec(5).id, "s".to_owned());
    let body = CommandBody::Operation(OperationCommand::Begin { id: uuid::Uuid::from_u128(7), kind });
    let mut log = Log::led();
    let command = Command { epoch: log.state.epoch, stamp: Timestamp(4), body };
    expect!["0b0104170010000000000000000000000000000000070110000000000005700080000000000000000173"]
        .assert_eq(&hex::encode(codec::encode(&command)));
    log.apply(command.body);
    let bytes = stored_in(4, &log.state);
    expect!["04010101e9070000000000000000000110000000000000000000000000000000070110000000000005700080000000000000000173e9070000"].assert_eq(&hex::encode(&bytes));
}

#[test]
fn idempotency_key_admits_one_job_and_is_read_from_version_5() {
    let submit = |id: u64, digest: u8| {
        let key =
            super::IdempotencyKey { name: "k".to_owned(), digest: tidemill_model::security::Digest([digest; 32]) };
        CommandBody::SubmitKeyedJob { spec: Box::new(spec(id)), key }
    };
    let mut log = Log::led();
    assert_eq!(log.apply(submit(5, 1)), Response::Submitted { created: true });
    assert_eq!(log.apply(submit(6, 1)), Response::Done);
    assert!(matches!(log.apply(submit(7, 2)), Response::Rejected(_)));
    assert_eq!(log.state.jobs.len(), 1);
    assert_eq!(codec::encode(&submit(5, 1))[1], 24);
    expect!["1046f3d434829cbf"].assert_eq(&checksum_in(5, &log.state));
}

#[test]
fn recorded_format_is_read_from_version_7_and_marks_later_jobs() {
    let raise = CommandBody::Upkeep(super::UpkeepCommand::RaiseFormat(7));
    let mut log = Log::led();
    for job in [5, 6] {
        log.apply(CommandBody::SubmitJob { spec: Box::new(spec(job)) });
        assert_eq!(log.apply(raise.clone()), Response::Done);
    }
    assert_eq!([5, 6].map(|job| log.state.is_marked(spec(job).id)), [false, true]);
    assert_eq!(codec::encode(&raise)[1..], [26, 0, 7]);
    let mut mounts = tidemill_model::health::NetworkMounts::default();
    mounts.add([("/mnt/orders".to_owned(), "10.0.0.7".to_owned())]);
    log.apply(CommandBody::Upkeep(super::UpkeepCommand::RecordMounts(mounts.clone())));
    assert_eq!(log.state.upkeep.network_mounts, mounts);
    expect!["d904b90880ff580e"].assert_eq(&checksum_in(7, &log.state));
}

#[test]
fn decoding_damaged_bytes_fails_and_names_the_value() {
    let bytes = codec::encode(&Log::led().state);
    let error = |bytes: &[u8]| codec::decode::<ClusterState>("snapshot", bytes).expect_err("damaged").to_string();
    assert!(error(&[]).starts_with("cannot decode snapshot: the value is empty"));
    assert!(error(&[12, 0]).contains("format version 12 is newer than 11"));
    assert!(error(&bytes[..bytes.len() - 1]).starts_with("cannot decode snapshot: "));
}
