//! Tests that checkpoint a running flow in one process and restore it in a later attempt.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use tidemill_model::checkpoint::{CheckpointKind, CheckpointingMode};
use tidemill_model::id::CheckpointId;
use tidemill_model::job::{RuntimeMode, StateBackend};

use tidemill_storage::CheckpointStorage;

use super::*;
use crate::checkpoint::RestoredSnapshots;
use crate::files::source::{FileSplits, TextSource};
use crate::flow::add_source;
use crate::known_bug;
use crate::source::NoTimes;
use crate::support::spawn::{TaskKind, spawn};

const PARALLELISM: u32 = 2;

/// The operator that is slowed until released, so that no attempt finishes early.
#[derive(Clone, Copy, PartialEq)]
enum SlowOperator {
    /// The operator after the source: channels are empty.
    Source,
    /// The operator before the sink: channels are full.
    Sink,
}

impl SlowOperator {
    /// Returns the spins per record. The sink spins longer, so upstream tasks cannot finish during its checkpoints.
    fn spins(self) -> u32 {
        match self {
            Self::Source => 5_000,
            Self::Sink => 20_000,
        }
    }

    fn pace(self, wanted: Self, released: &Arc<AtomicBool>) -> impl Fn() + Clone + Send + Sync + 'static {
        let released = Arc::clone(released);
        move || {
            if self == wanted && !released.load(Ordering::Relaxed) {
                (0..wanted.spins()).for_each(|_| std::hint::spin_loop());
            }
        }
    }
}

/// Builds a flow that counts lines by first letter and writes each count to rolling parts.
fn counts(input: &Path, output: &Path, slow: SlowOperator, released: &Arc<AtomicBool>) -> Flow {
    let mut builder = FlowBuilder::new(Counters::default());
    let source = TextSource::new(FileSplits::once(input.to_owned()), Counters::default());
    let (source, operator, lines) = add_source(&mut builder, ("Source", Vec::new()), PARALLELISM, source, NoTimes);
    builder.set_uid(operator, "lines");
    let map = builder.add_operator(source, "Map", Vec::new());
    let pace = slow.pace(SlowOperator::Source, released);
    let one = move |line: String| {
        pace();
        (line.as_bytes()[0], 1u64)
    };
    let ones = Map::new(lines, one, map);
    let key = ComputedKey::new(|(letter, _): &(u8, u64)| *letter);
    let keyed = builder.exchange_by_key(source, ones, key.clone(), |_: &mut (u8, u64), _| (), PARALLELISM);
    let operator = builder.add_operator(keyed, "Count", Vec::new());
    builder.set_uid(operator, "count");
    let add = |kept: &mut (u8, u64), (_, count): (u8, u64)| kept.1 += count;
    let map = builder.add_operator(keyed, "Text", Vec::new());
    let counted = Rolling::new(key, ReduceFunction(add), operator);
    let pace = slow.pace(SlowOperator::Sink, released);
    let text = move |(letter, count): (u8, u64)| {
        pace();
        format!("{letter} {count}")
    };
    let counted = Map::new(counted, text, map);
    let sink = builder.add_operator(keyed, "Sink", Vec::new());
    builder.set_uid(sink, "sink");
    let staged = builder.add_output(StagedOutput { path: output.to_owned(), overwrite: false }, keyed);
    builder.set_rolling(staged, 1 << 20, std::time::Duration::from_secs(100));
    builder.end_in_sink(keyed, counted, FileSink::new(staged, TextFormat, sink));
    builder.build(RuntimeMode::Streaming).unwrap()
}

/// The outcome of a fully acknowledged checkpoint.
#[derive(Clone, Copy)]
enum AckedCheckpointOutcome {
    /// Completed and notified: sinks commit.
    Known,
    /// Aborted: prepared output waits for the next checkpoint.
    Aborted,
    /// Completed without notification: the next attempt commits.
    Completed,
    /// Never completed: prepared output is rolled back.
    Lost,
}

impl AckedCheckpointOutcome {
    const ALL: [Self; 4] = [Self::Known, Self::Aborted, Self::Completed, Self::Lost];
}

struct Job {
    folder: tempfile::TempDir,
    mode: CheckpointingMode,
    unaligned_after: Option<Duration>,
    backend: StateBackend,
    released: Arc<AtomicBool>,
}

impl Job {
    fn start(&self, attempt: u32, restore: Option<RestoreFrom>) -> (Executor, Receiver<ExecutorEvent>, JobDeployment) {
        let slow = if self.unaligned_after.is_some() { SlowOperator::Sink } else { SlowOperator::Source };
        let flow = counts(&self.folder.path().join("in"), &self.folder.path().join("out"), slow, &self.released);
        let settings = CheckpointSettings {
            directory: self.folder.path().join("checkpoints").display().to_string(),
            mode: self.mode,
            unaligned_after: self.unaligned_after,
            ..CheckpointSettings::default()
        };
        let deployment = JobDeployment { restore, ..deployment(&flow, AttemptNumber(attempt)) };
        let (executor, events) = executor(flow);
        let state = self.folder.path().join("state");
        let mut executor = executor.with_checkpoints(Some(&settings)).with_state(self.backend, &state, 1 << 20);
        executor.deploy(&deployment);
        (executor, once_all_have_opened(events, &deployment), deployment)
    }

    fn restarts(&self) -> u32 {
        if self.unaligned_after.is_some() { 3 } else { 6 }
    }

    fn published(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for entry in fs::read_dir(self.folder.path().join("out")).unwrap().flatten() {
            if !entry.file_name().to_string_lossy().starts_with('.') {
                lines.extend(fs::read_to_string(entry.path()).unwrap().lines().map(str::to_owned));
            }
        }
        lines.sort();
        lines
    }
}

/// Waits as the leader does before it triggers a checkpoint. Returns a receiver that still has all events.
pub(super) fn once_all_have_opened(
    events: Receiver<ExecutorEvent>,
    deployment: &JobDeployment,
) -> Receiver<ExecutorEvent> {
    let (sender, all_events) = bounded(1000);
    let mut opening = deployment.start.clone();
    while !opening.is_empty() {
        let event = events.recv().unwrap();
        if let ExecutorEvent::Attempt { report, .. } = &event
            && (report.state == ExecutionState::Running || report.state.is_terminal())
        {
            opening.retain(|attempt| *attempt != report.attempt);
        }
        sender.send(event).unwrap();
    }
    spawn(TaskKind::Subtask, "events", move || _ = events.iter().all(|event| sender.send(event).is_ok())).unwrap();
    all_events
}

pub(super) fn command(action: CheckpointAction, id: u64, deployment: &JobDeployment) -> CheckpointCommand {
    CheckpointCommand { action, checkpoint: CheckpointId(id), attempts: deployment.start.clone(), suspends: false }
}

/// Waits until every attempt has acknowledged a checkpoint, or has finished before it.
pub(super) fn acknowledged(
    events: &Receiver<ExecutorEvent>,
    deployment: &JobDeployment,
    id: u64,
    finished: &mut BTreeMap<ExecutionVertexId, SubtaskState>,
) -> BTreeMap<ExecutionVertexId, SubtaskState> {
    let mut states = finished.clone();
    while states.len() < deployment.start.len() {
        match events.recv().unwrap() {
            ExecutorEvent::Checkpoint(CheckpointReport { attempt, checkpoint, outcome }) => match outcome {
                CheckpointOutcome::Acknowledged(state) if checkpoint.0 == id => {
                    states.insert(attempt.vertex, state);
                }
                CheckpointOutcome::Declined(reason) => panic!("{attempt} declined {checkpoint}: {reason}"),
                CheckpointOutcome::Acknowledged(_) | CheckpointOutcome::Notified => {}
            },
            ExecutorEvent::Attempt { report, .. } => {
                if let ExecutionState::Terminal(TerminalState::Finished { state, .. }) = report.state {
                    finished.insert(report.attempt.vertex, state.clone());
                    states.entry(report.attempt.vertex).or_insert(state);
                } else {
                    assert!(!report.state.is_terminal(), "{} ended: {:?}", report.attempt, report.state);
                }
            }
        }
    }
    states
}

pub(super) fn finish(
    executor: &Executor,
    events: &Receiver<ExecutorEvent>,
    deployment: &JobDeployment,
    mut finished: BTreeMap<ExecutionVertexId, SubtaskState>,
) {
    let states = acknowledged(events, deployment, u64::MAX, &mut finished);
    let attempts = deployment.schedule.attempt_numbers();
    let checkpoint = Some(RestoreFrom { checkpoint: CheckpointId(1_000), states });
    executor.finalize(&Finalization::Commit { attempts, checkpoint }).unwrap();
}

fn job(mode: CheckpointingMode, unaligned_after: Option<Duration>) -> Job {
    let folder = tempfile::tempdir().unwrap();
    fs::create_dir(folder.path().join("in")).unwrap();
    for file in 0..4 {
        let lines: String =
            (0..40_000u32).map(|line| format!("{}{}\n", char::from(b'a' + (line % 26) as u8), line)).collect();
        fs::write(folder.path().join("in").join(file.to_string()), lines).unwrap();
    }
    Job { folder, mode, unaligned_after, backend: StateBackend::Heap, released: Arc::default() }
}

fn without_failure() -> Vec<String> {
    let job = job(CheckpointingMode::ExactlyOnce, None);
    job.released.store(true, Ordering::Relaxed);
    let (executor, events, deployment) = job.start(0, None);
    finish(&executor, &events, &deployment, BTreeMap::new());
    job.published()
}

/// Returns whether each line appears at least as often as in `expected`. Both lists must be sorted.
fn nothing_is_lost(published: &[String], expected: &[String]) -> bool {
    let mut published = published.iter();
    expected.iter().all(|line| published.any(|other| other == line))
}

#[test]
fn heap_state_resumes_exactly_at_the_checkpoint() {
    let expected = without_failure();
    assert_eq!(expected.len(), 160_000);
    known_bug::put_back();
    let job = job(CheckpointingMode::ExactlyOnce, None);
    let outcome = with_failures(&job);
    assert!(outcome.published == expected, "the output is that of a run without failures");
    assert_eq!(outcome.restarts, job.restarts(), "no attempt came to the end before the last one");
}

#[test]
fn unaligned_checkpoint_replays_in_flight_records() {
    let expected = without_failure();
    known_bug::put_back();
    // Switch to unaligned immediately, and after some barriers have arrived.
    for after in [Duration::ZERO, Duration::from_millis(20)] {
        let job = job(CheckpointingMode::ExactlyOnce, Some(after));
        let outcome = with_failures(&job);
        assert!(outcome.published == expected, "the output is that of a run without failures");
        assert_eq!(outcome.restarts, job.restarts(), "no attempt came to the end before the last one");
        assert!(outcome.in_flight > 0, "records were in flight");
    }
}

#[cfg(feature = "rocksdb")]
#[test]
fn rocksdb_state_resumes_exactly_at_the_checkpoint() {
    let expected = without_failure();
    // Aligned, then unaligned.
    for unaligned_after in [None, Some(Duration::ZERO)] {
        let job = job(CheckpointingMode::ExactlyOnce, unaligned_after);
        let job = Job { backend: StateBackend::RocksDb { slot_memory_bytes: None }, ..job };
        assert!(with_failures(&job).published == expected, "the output is that of a run without failures on the heap");
        let left = fs::read_dir(job.folder.path().join("state")).unwrap().count();
        assert_eq!(left, 0, "no folder of a store is left");
    }
}

#[cfg(not(feature = "rocksdb"))]
#[test]
fn missing_rocksdb_feature_is_explained() {
    let backend = StateBackend::RocksDb { slot_memory_bytes: None };
    let job = Job { backend, ..job(CheckpointingMode::ExactlyOnce, None) };
    let (_executor, events, _) = job.start(0, None);
    let failure = std::iter::from_fn(|| events.recv().ok()).find_map(|event| match event {
        ExecutorEvent::Attempt { report: AttemptReport { state: ExecutionState::Terminal(end), .. }, .. } => {
            match end {
                TerminalState::Failed(failure) => Some(failure),
                TerminalState::Finished { .. } | TerminalState::Canceled => None,
            }
        }
        ExecutorEvent::Attempt { .. } | ExecutorEvent::Checkpoint(_) => None,
    });
    let message = failure.unwrap().message;
    assert!(message.contains("state.backend.type = rocksdb") && message.contains("the feature `rocksdb`"), "{message}");
}

#[test]
fn at_least_once_restore_loses_no_records() {
    let job = job(CheckpointingMode::AtLeastOnce, None);
    let RestoredJobOutcome { published, restarts, .. } = with_failures(&job);
    assert_eq!(restarts, job.restarts(), "no attempt came to the end before the last one");
    // Each count must appear; duplicates are allowed.
    let mut expected = without_failure();
    expected.dedup();
    assert!(nothing_is_lost(&published, &expected), "every count is in the output");
}

struct RestoredJobOutcome {
    published: Vec<String>,
    restarts: u32,
    /// Number of snapshots with in-flight data, over all completed checkpoints.
    in_flight: usize,
}

/// Counts the snapshots that contain in-flight data.
fn in_flight(job: &Job, states: &BTreeMap<ExecutionVertexId, SubtaskState>) -> usize {
    let storage = CheckpointStorage::open(&job.folder.path().join("checkpoints").display().to_string()).unwrap();
    let storage = storage.job(super::job());
    let has = |state: &&SubtaskState| {
        let restored = RestoredSnapshots::of_one((*state).clone(), &storage).unwrap();
        restored.states().any(|id| id.name.starts_with("in flight from "))
    };
    states.values().filter(has).count()
}

fn with_failures(job: &Job) -> RestoredJobOutcome {
    let mut in_flight_count = 0;
    let mut restore = None;
    let mut id = 0;
    let mut last_length = 0;
    let mut attempt = 0;
    loop {
        let (mut executor, events, deployment) = job.start(attempt, restore.clone());
        let mut finished = BTreeMap::new();
        for fate in AckedCheckpointOutcome::ALL {
            id += 1;
            executor.checkpoint(&command(CheckpointAction::Trigger(CheckpointKind::Periodic), id, &deployment));
            let states = acknowledged(&events, &deployment, id, &mut finished);
            if matches!(fate, AckedCheckpointOutcome::Known | AckedCheckpointOutcome::Completed) {
                in_flight_count += in_flight(job, &states);
                restore = Some(RestoreFrom { checkpoint: CheckpointId(id), states });
            }
            match fate {
                AckedCheckpointOutcome::Known => {
                    executor.checkpoint(&command(CheckpointAction::NotifyComplete, id, &deployment))
                }
                AckedCheckpointOutcome::Aborted => {
                    executor.checkpoint(&command(CheckpointAction::Abort, id, &deployment))
                }
                AckedCheckpointOutcome::Completed | AckedCheckpointOutcome::Lost => {}
            }
        }
        let length = job.published().len();
        assert!(length >= last_length, "output never shrinks");
        last_length = length;
        if attempt == job.restarts() || finished.len() == deployment.start.len() {
            job.released.store(true, Ordering::Relaxed);
            finish(&executor, &events, &deployment, finished);
            break;
        }
        executor.cancel(&deployment.start);
        drop(executor);
        attempt += 1;
    }
    RestoredJobOutcome { published: job.published(), restarts: attempt, in_flight: in_flight_count }
}
