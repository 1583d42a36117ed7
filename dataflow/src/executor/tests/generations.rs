//! Runs the successive shapes of one job, as its leader would.

use tidemill_model::checkpoint::CheckpointKind;
use tidemill_model::id::CheckpointId;
use tidemill_model::savepoint::Savepoint;
use tidemill_model::time::Timestamp;
use tidemill_test_servers::until;

use super::checkpoints::{acknowledged, command, finish, once_all_have_opened};
use super::savepoints::settings;
use super::*;
use crate::flow::{OperatorIndex, VertexIndex};

/// The attempts with one number, in their executor.
pub(super) struct Generation {
    pub(super) executor: Executor,
    pub(super) events: Receiver<ExecutorEvent>,
    pub(super) deployment: JobDeployment,
    pub(super) finished: BTreeMap<ExecutionVertexId, SubtaskState>,
    threads: WaitGroup,
}

impl Generation {
    /// Creates the attempts. Each number after 0 inherits the checkpoint with that id.
    pub(super) fn new(folder: &Path, flow: FlowBuilder, attempt: u32) -> Self {
        Self::of(folder, flow.build(RuntimeMode::Streaming).unwrap(), attempt)
    }

    pub(super) fn of(folder: &Path, flow: Flow, attempt: u32) -> Self {
        let mut deployment = deployment(&flow, AttemptNumber(attempt));
        deployment.inheritance.checkpoint = (attempt > 0).then_some(CheckpointId(attempt.into()));
        let ((executor, events), threads) = (executor(flow), WaitGroup::new());
        // A hold must stay aligned even with this setting.
        let settings = CheckpointSettings { unaligned_after: Some(std::time::Duration::ZERO), ..settings(folder) };
        let executor = executor.with_checkpoints(Some(&settings)).with_threads(threads.clone());
        Self { executor, events, deployment, finished: BTreeMap::new(), threads }
    }

    pub(super) fn start(mut self) -> Self {
        self.executor.deploy(&self.deployment);
        Self { events: once_all_have_opened(self.events, &self.deployment), ..self }
    }

    pub(super) fn tell(&mut self, action: CheckpointAction, id: u64) {
        self.executor.checkpoint(&command(action, id, &self.deployment));
    }

    pub(super) fn await_output(&self) {
        let before = self.executor.watch().get().records_out;
        until("further records reach a sink", || self.executor.watch().get().records_out > before + 20);
    }

    /// Completes a hold's checkpoint, without notifying the tasks.
    pub(super) fn hold(&mut self, kind: CheckpointKind, id: u64) -> RestoreFrom {
        self.tell(CheckpointAction::Hold(kind), id);
        let (checkpoint, states) =
            (CheckpointId(id), acknowledged(&self.events, &self.deployment, id, &mut self.finished));
        let metadata =
            Savepoint::describe((job(), "", self.executor.flow.graph()), (checkpoint, Timestamp(1)), &states);
        let storage = self.executor.checkpointing.clone().unwrap().unwrap().storage;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(storage.describe_checkpoint(&metadata)).unwrap();
        RestoreFrom { checkpoint, states }
    }

    /// Announces a completion, and waits for all confirmations.
    pub(super) fn notify(&mut self, id: u64) {
        self.tell(CheckpointAction::NotifyComplete, id);
        for _ in self.finished.len()..self.deployment.start.len() {
            let event = self.events.recv().unwrap();
            assert!(
                matches!(&event, ExecutorEvent::Checkpoint(report) if report.outcome == CheckpointOutcome::Notified),
                "{event:?}"
            );
        }
    }

    /// Cancels the tasks and waits for their threads. Returns the number of records that reached a sink.
    pub(super) fn kill(self) -> u64 {
        let progress = self.executor.watch();
        drop(self.executor);
        self.threads.wait();
        progress.get().records_out
    }

    /// Drains the job and commits its output. Returns the number of records that reached a sink.
    pub(super) fn drain(mut self) -> u64 {
        self.tell(CheckpointAction::Drain, 0);
        finish(&self.executor, &self.events, &self.deployment, self.finished.clone());
        self.kill()
    }
}

pub(super) fn operator(flow: &mut FlowBuilder, vertex: VertexIndex, uid: &str) -> OperatorIndex {
    let operator = flow.add_operator(vertex, uid, Vec::new());
    flow.set_uid(operator, uid);
    operator
}

pub(super) fn new_flow() -> FlowBuilder {
    FlowBuilder::new(Counters::default())
}

/// Adds a source of numbers, which is endless if `end` is `None`.
pub(super) fn sequence(
    flow: &mut FlowBuilder,
    uid: &str,
    parallelism: u32,
    end: Option<u64>,
) -> (VertexIndex, FromSource<SequenceSource>) {
    let vertex = flow.add_vertex(parallelism);
    operator(flow, vertex, uid);
    (vertex, FromSource::new(SequenceSource::new(0, end, Some(5_000))))
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum FileMode {
    Staged,
    Rolling,
}

/// Adds a chain that writes numbers to files. Its sink has the uid.
pub(super) fn add_files(
    flow: &mut FlowBuilder,
    uid: &str,
    (mode, path): (FileMode, &Path),
    parallelism: u32,
    end: Option<u64>,
) {
    let (vertex, numbers) = sequence(flow, &format!("{uid}-source"), parallelism, end);
    let output = flow.add_output(StagedOutput { path: path.to_owned(), overwrite: false }, vertex);
    if mode == FileMode::Rolling {
        flow.set_rolling(output, 1 << 20, std::time::Duration::from_secs(100));
    }
    let sink = FileSink::new(output, TextFormat, operator(flow, vertex, uid));
    flow.end_in_sink(vertex, numbers, sink);
}

pub(super) fn endless_files(mode: FileMode, path: &Path, parallelism: u32) -> FlowBuilder {
    let mut flow = new_flow();
    add_files(&mut flow, "sink", (mode, path), parallelism, None);
    flow
}
