//! Tests that a job restored from a savepoint inherits the suspended job's staged files.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use tidemill_model::checkpoint::CheckpointKind;
use tidemill_model::id::CheckpointId;
use tidemill_model::job_graph::{JobGraph, JobVertex};
use tidemill_model::savepoint::{Savepoint, SavepointRestore, SavepointVertex, UnclaimedStatePolicy};
use tidemill_model::time::Timestamp;
use tidemill_storage::CheckpointStorage;

use super::checkpoints::{acknowledged, command, finish};
use super::*;
use crate::flow::add_source;
use crate::source::{Boundedness, Discovery, NoTimes, Reading, Source, SourceOutput, SplitEnumerator, SplitReader};
use crate::user_error::UserError;

/// Numbers per split.
const SPLIT: u64 = 1000;

/// The number at which the reader waits until released. One split is then finished and the other half read.
const GATE: u64 = SPLIT + SPLIT / 2;

/// Long enough that one subtask's output is restored in several pieces.
const LINE_BYTES: usize = 5000;

/// Two splits of numbers.
#[derive(Clone, Default)]
struct GatedSource {
    released: Arc<AtomicBool>,
}

struct GatedEnumerator {
    found: bool,
}

struct GatedReader {
    next: u64,
    released: Arc<AtomicBool>,
}

impl Source for GatedSource {
    type Out = u64;
    type Split = u64;
    type Enumerator = GatedEnumerator;
    type Reader = GatedReader;

    fn boundedness(&self) -> Boundedness {
        Boundedness::Bounded
    }

    fn enumerator(&self, _readers: u32, restored: Option<bool>) -> Result<GatedEnumerator, UserError> {
        Ok(GatedEnumerator { found: restored.unwrap_or(false) })
    }

    fn reader(&self, next: u64) -> Result<GatedReader, UserError> {
        Ok(GatedReader { next, released: Arc::clone(&self.released) })
    }
}

impl SplitEnumerator for GatedEnumerator {
    type Split = u64;
    type State = bool;

    fn state(&self) -> bool {
        self.found
    }

    fn discover(&mut self) -> Result<Discovery<u64>, UserError> {
        let found = std::mem::replace(&mut self.found, true);
        Ok(if found { Discovery::Done } else { Discovery::Splits(vec![0, SPLIT]) })
    }
}

impl SplitReader for GatedReader {
    type Out = u64;
    type Split = u64;

    fn read<O: SourceOutput<u64>>(&mut self, out: &mut O) -> Result<Reading, UserError> {
        if self.next == GATE && !self.released.load(Ordering::Acquire) {
            return Ok(Reading::Wait(Duration::from_millis(1)));
        }
        out.emit(self.next);
        self.next += 1;
        Ok(if self.next.is_multiple_of(SPLIT) { Reading::Ended } else { Reading::More })
    }

    fn split(&self) -> u64 {
        self.next
    }
}

/// Builds a flow that writes the source's numbers to files.
fn numbers(source: GatedSource, path: &Path, parallelism: u32) -> Flow {
    let mut builder = FlowBuilder::new(Counters::default());
    let (vertex, _, numbers) = add_source(&mut builder, ("Source", Vec::new()), parallelism, source, NoTimes);
    let map = builder.add_operator(vertex, "Text", Vec::new());
    let lines = Map::new(numbers, |number: u64| format!("{number:0LINE_BYTES$}"), map);
    let sink = builder.add_operator(vertex, "Sink", Vec::new());
    let output = builder.add_output(StagedOutput { path: path.to_owned(), overwrite: false }, vertex);
    builder.end_in_sink(vertex, lines, FileSink::new(output, TextFormat, sink));
    builder.build(RuntimeMode::Streaming).unwrap()
}

/// Returns the sorted numbers in a file, or in a folder's files.
pub(super) fn published(path: &Path) -> Vec<u64> {
    let files = match fs::read_dir(path) {
        Ok(entries) => entries.map(|entry| entry.unwrap().path()).collect(),
        Err(_) => vec![path.to_owned()],
    };
    let text: String = files.into_iter().map(|file| fs::read_to_string(file).unwrap()).collect();
    let mut numbers: Vec<u64> = text.lines().map(|line| line.parse().unwrap()).collect();
    numbers.sort_unstable();
    numbers
}

pub(super) fn settings(folder: &Path) -> CheckpointSettings {
    CheckpointSettings { directory: folder.join("checkpoints").display().to_string(), ..CheckpointSettings::default() }
}

/// Copies a checkpoint as `tidemill savepoint` does.
pub(super) fn copy(
    folder: &Path,
    graph: &JobGraph,
    states: &BTreeMap<ExecutionVertexId, SubtaskState>,
    kind: &str,
) -> SavepointRestore {
    let vertex = |vertex: &JobVertex| SavepointVertex {
        operators: vertex.operators.clone(),
        max_parallelism: vertex.max_parallelism,
        subtasks: (0..vertex.parallelism)
            .map(|index| states[&ExecutionVertexId { vertex: vertex.id, subtask: SubtaskIndex(index) }].clone())
            .collect(),
    };
    let vertices = graph.vertices.iter().map(vertex).collect();
    let checkpoint = CheckpointId(1);
    let completed = Timestamp(1);
    let savepoint = Savepoint { job: job(), name: String::new(), checkpoint, completed, vertices, program: None };
    let path = folder.join(kind).display().to_string();
    let checkpoints = CheckpointStorage::open(&settings(folder).directory).unwrap().job(job());
    let target = CheckpointStorage::open(&path).unwrap().folder();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(target.write_savepoint(&savepoint, &checkpoints)).unwrap();
    SavepointRestore { path, unclaimed: UnclaimedStatePolicy::Refuse }
}

/// Runs a job up to `GATE`, takes a checkpoint and cancels the job.
fn interrupt(folder: &Path, parallelism: u32, kind: CheckpointKind) -> (Executor, RestoreFrom) {
    let flow = numbers(GatedSource::default(), &folder.join("out"), parallelism);
    let deployment = deployment(&flow, AttemptNumber(0));
    let (executor, events) = executor(flow);
    let mut executor = executor.with_checkpoints(Some(&settings(folder)));
    executor.deploy(&deployment);
    while executor.watch().get().records_out < GATE {
        std::thread::yield_now();
    }
    // Wait for all subtasks to finish, except the one at the gate.
    let mut finished = BTreeMap::new();
    while finished.len() + 1 < deployment.start.len() {
        let ExecutorEvent::Attempt { report, .. } = events.recv().unwrap() else { continue };
        if let ExecutionState::Terminal(TerminalState::Finished { state, .. }) = report.state {
            finished.insert(report.attempt.vertex, state);
        }
    }
    executor.checkpoint(&command(CheckpointAction::Trigger(kind), 1, &deployment));
    let states = acknowledged(&events, &deployment, 1, &mut finished);
    executor.cancel(&deployment.start);
    assert_eq!(ends(&events, 1), [TerminalState::Canceled]);
    (executor, RestoreFrom { checkpoint: CheckpointId(1), states })
}

/// Suspends a job, leaving only its savepoint.
fn suspend(folder: &Path, parallelism: u32, kind: CheckpointKind) -> SavepointRestore {
    let (executor, checkpoint) = interrupt(folder, parallelism, kind);
    executor.finalize(&Finalization::Abort { checkpoint: Some(checkpoint.clone()), keeps_staged: false }).unwrap();
    let savepoint = copy(folder, executor.flow.graph(), &checkpoint.states, "savepoint");
    fs::remove_dir_all(folder.join("checkpoints")).unwrap();
    savepoint
}

/// Starts a new job from a savepoint.
fn resume(
    folder: &Path,
    parallelism: u32,
    savepoint: &SavepointRestore,
) -> (Executor, Receiver<ExecutorEvent>, JobDeployment) {
    let job: JobId = "0190f3a1b2c37d4e8f00112233445577".parse().unwrap();
    let flow = numbers(GatedSource { released: Arc::new(true.into()) }, &folder.join("out"), parallelism);
    let mut deployment = JobDeployment { job, ..deployment(&flow, AttemptNumber(0)) };
    deployment.start.iter_mut().for_each(|attempt| attempt.job = job);
    let (events_tx, events) = bounded(1000);
    let executor = Executor::new(job, Arc::new(flow), task_manager(), Arc::new(NoNetwork), events_tx);
    let mut executor = executor.with_checkpoints(Some(&settings(folder))).with_savepoint(Some(savepoint));
    executor.deploy(&deployment);
    (executor, events, deployment)
}

#[test]
fn staged_output_of_a_suspended_job_survives_rescaling() {
    for (before, after) in [(1, 1), (1, 2), (2, 1), (2, 2), (2, 3), (3, 2)] {
        let folder = tempfile::tempdir().unwrap();
        let savepoint = suspend(folder.path(), before, CheckpointKind::Savepoint);
        let left: Vec<_> = fs::read_dir(folder.path()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        assert_eq!(left, ["savepoint"], "the savepoint is all that there is");
        let (executor, events, deployment) = resume(folder.path(), after, &savepoint);
        finish(&executor, &events, &deployment, BTreeMap::new());
        let published = published(&folder.path().join("out"));
        assert!(published.into_iter().eq(0..2 * SPLIT), "each number is there once, {before} -> {after} subtasks");
    }
}

pub(super) fn failure(events: &Receiver<ExecutorEvent>) -> Failure {
    let failed = |end| match end {
        TerminalState::Failed(failure) => Some(failure),
        TerminalState::Finished { .. } | TerminalState::Canceled => None,
    };
    std::iter::from_fn(|| ends(events, 1).pop()).find_map(failed).unwrap()
}

#[test]
fn missing_staged_files_fail_the_restore_clearly() {
    let folder = tempfile::tempdir().unwrap();
    let fallen_back_to = suspend(folder.path(), 1, CheckpointKind::Periodic);
    let (_executor, events, _) = resume(folder.path(), 1, &fallen_back_to);
    let Failure { kind, message, .. } = failure(&events);
    assert_eq!(kind, FailureKind::Restore, "{message}");
    assert!(message.contains("/1: the staged file was deleted"), "{message}");
}

#[test]
fn restore_without_the_shared_mount_is_retryable() {
    let folder = tempfile::tempdir().unwrap();
    let (_, checkpoint) = interrupt(folder.path(), 1, CheckpointKind::Periodic);
    for entry in fs::read_dir(folder.path()).unwrap().map(|entry| entry.unwrap()) {
        if entry.file_name().to_string_lossy().starts_with(".out.") {
            fs::remove_dir_all(entry.path()).unwrap();
        }
    }
    let flow = numbers(GatedSource { released: Arc::new(true.into()) }, &folder.path().join("out"), 1);
    let deployment = JobDeployment { restore: Some(checkpoint), ..deployment(&flow, AttemptNumber(1)) };
    let (executor, events) = executor(flow);
    let mut executor = executor.with_checkpoints(Some(&settings(folder.path())));
    executor.deploy(&deployment);
    let Failure { kind, message, .. } = failure(&events);
    assert!(kind.recoverable(), "{kind}: {message}");
    assert!(message.contains("/1: the file is missing on this machine"), "{message}");
}
