//! Plays the leader for one job: takes checkpoints, deletes unreferenced files, and replaces executors.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use crossbeam_channel::{Receiver, bounded};
use crossbeam_utils::sync::WaitGroup;
use tempfile::TempDir;
use tidemill_model::checkpoint::{CheckpointAction, RestoreFrom, StateHandle, SubtaskState};
use tidemill_model::execution::{JobDeployment, TerminalState};
use tidemill_model::id::{AttemptNumber, CheckpointId, ExecutionVertexId};
use tidemill_model::job_graph::JobVertex;
use tidemill_model::protocol::ExecutorEvent;
use tidemill_model::savepoint::{Savepoint, SavepointVertex};
use tidemill_model::time::Timestamp;
use tidemill_storage::{CheckpointStorage, JobStorage};
use tidemill_test_servers::until;

use super::programs::{Program, STEP_MS, Surroundings};
use crate::engine::snapshot::SnapshotIndex;
use crate::executor::tests::checkpoints::{acknowledged, command};
use crate::executor::tests::savepoints::settings;
use crate::executor::tests::{deployment, ends, executor, job};
use crate::executor::{Executor, StateBackend};
use crate::support::clock::ProcessingClock;

pub(super) struct Generation {
    pub(super) executor: Executor,
    pub(super) events: Receiver<ExecutorEvent>,
    pub(super) deployment: JobDeployment,
}

impl Generation {
    pub(super) fn tell(&mut self, action: CheckpointAction, checkpoint: u64) {
        self.executor.checkpoint(&command(action, checkpoint, &self.deployment));
    }
}

pub(super) struct Leader {
    pub(super) program: Program,
    pub(super) backend: StateBackend,
    /// The memory of a slot beyond which state spills; `None` for the default.
    pub(super) state_bytes: Option<u64>,
    /// `state.heap-limit`.
    pub(super) heap_bytes: Option<u64>,
    pub(super) resets_skipped_fields: bool,
    pub(super) surroundings: Surroundings,
    /// The latest triggered checkpoint.
    pub(super) checkpoint: u64,
    /// The snapshots of the latest completed checkpoint.
    pub(super) states: BTreeMap<ExecutionVertexId, SubtaskState>,
    pub(super) folder: TempDir,
    /// Files with the added extension `away`, which return at the next completion.
    pub(super) hidden: Vec<PathBuf>,
    attempts: u32,
    clock: Arc<AtomicI64>,
    /// Held by the threads of all generations.
    threads: WaitGroup,
}

/// A snapshot writer that outlived the folder would make it again.
impl Drop for Leader {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            std::mem::take(&mut self.threads).wait();
        }
    }
}

pub(super) fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(future)
}

impl Leader {
    pub(super) fn new(program: Program, backend: StateBackend, seed: u64, records: u64) -> Self {
        crate::known_bug::put_back();
        let surroundings = Surroundings { seed, records, ..Surroundings::default() };
        Self {
            program,
            backend,
            state_bytes: None,
            heap_bytes: None,
            resets_skipped_fields: true,
            surroundings,
            checkpoint: 0,
            states: BTreeMap::new(),
            folder: tempfile::tempdir().unwrap(),
            hidden: Vec::new(),
            attempts: 0,
            clock: Arc::default(),
            threads: WaitGroup::new(),
        }
    }

    pub(super) fn standby(&mut self, parallelism: u32) -> Generation {
        let flow = self.surroundings.flow(self.program, parallelism).with_state_memory(self.state_bytes);
        let flow = flow.with_skipped_fields_reset(self.resets_skipped_fields).with_heap_limit(self.heap_bytes);
        let deployment = deployment(&flow, AttemptNumber(self.attempts));
        self.attempts += 1;
        let (executor, events) = executor(flow);
        let executor = executor
            .with_checkpoints(Some(&settings(self.folder.path())))
            .with_state(self.backend, self.folder.path(), 0)
            .with_threads(self.threads.clone())
            .with_clock(ProcessingClock::Manual(Arc::clone(&self.clock)));
        Generation { executor, events, deployment }
    }

    pub(super) fn start(&mut self, parallelism: u32) -> Generation {
        let mut first = self.standby(parallelism);
        first.executor.deploy(&first.deployment);
        first
    }

    /// Lets the source emit one step. A barrier must have followed the previous step.
    pub(super) fn release(&mut self) {
        self.checkpoint += 1;
        self.clock.fetch_add(STEP_MS, Ordering::SeqCst);
        self.surroundings.released.store(self.checkpoint, Ordering::SeqCst);
        until("the source emits the step", || self.surroundings.emitted.load(Ordering::SeqCst) == self.checkpoint);
    }

    /// Runs a step, and completes a checkpoint behind it.
    pub(super) fn step(&mut self, running: &mut Generation, action: CheckpointAction) {
        self.release();
        running.tell(action, self.checkpoint);
        self.complete(running);
    }

    /// Completes a checkpoint, and lets the source emit nothing. No step may follow.
    #[cfg(feature = "rocksdb")]
    pub(super) fn checkpoint_without_input(&mut self, running: &mut Generation) {
        self.checkpoint += 1;
        running.tell(super::TRIGGER, self.checkpoint);
        self.complete(running);
    }

    /// Counts a state's keys in the last keyed subtask's snapshot, which must be a savepoint.
    #[cfg(feature = "rocksdb")]
    pub(super) fn keys_of(&self, name: &str) -> u64 {
        let state = self.states.values().next_back().unwrap().clone();
        crate::checkpoint::RestoredSnapshots::of_one(state, &self.storage()).unwrap().count(name).unwrap()
    }

    pub(super) fn snapshots(&self, running: &Generation) -> BTreeMap<ExecutionVertexId, SubtaskState> {
        acknowledged(&running.events, &running.deployment, self.checkpoint, &mut BTreeMap::new())
    }

    pub(super) fn complete(&mut self, running: &mut Generation) {
        let before = self.files();
        self.states = self.snapshots(running);
        self.hidden.drain(..).for_each(|file| std::fs::rename(file.with_added_extension("away"), file).unwrap());
        let vertex = |vertex: &JobVertex| SavepointVertex {
            operators: vertex.operators.clone(),
            max_parallelism: vertex.max_parallelism,
            subtasks: self
                .states
                .iter()
                .filter(|(id, _)| id.vertex == vertex.id)
                .map(|(_, state)| state.clone())
                .collect(),
        };
        let vertices = running.executor.flow.graph().vertices.iter().map(vertex).collect();
        let metadata = Savepoint {
            program: None,
            job: job(),
            name: String::new(),
            checkpoint: CheckpointId(self.checkpoint),
            completed: Timestamp(1),
            vertices,
        };
        block_on(self.storage().describe_checkpoint(&metadata)).unwrap();
        running.tell(CheckpointAction::NotifyComplete, self.checkpoint);
        before.difference(&self.files()).for_each(|file| drop(std::fs::remove_file(file)));
    }

    fn storage(&self) -> JobStorage {
        CheckpointStorage::open(&settings(self.folder.path()).directory).unwrap().job(job())
    }

    /// Returns the files of the latest completed checkpoint.
    pub(super) fn files(&self) -> BTreeSet<PathBuf> {
        let folder = PathBuf::from(settings(self.folder.path()).directory).join(job().to_string());
        self.states
            .values()
            .flat_map(|state| &state.0)
            .filter_map(StateHandle::path)
            .map(|path| folder.join(path))
            .collect()
    }

    /// Returns the table of contents of the last keyed subtask's snapshot. Its first byte is its format.
    pub(super) fn index(&self) -> bytes::Bytes {
        block_on(self.storage().read(&self.states.values().next_back().unwrap().0[0])).unwrap()
    }

    /// Counts the layers of that snapshot, which has format 4 only if there are several.
    pub(super) fn layers(&self) -> usize {
        let index = self.index();
        let below = SnapshotIndex::decode(&index).unwrap().layers().len();
        assert!(index[0] > 4 || (index[0] == 4) == (below > 0));
        below + 1
    }

    /// Returns the standby's obstacle.
    pub(super) fn load(&self, standby: &mut Generation) -> Option<String> {
        let (answer, answered) = bounded(1);
        standby.executor.load(&standby.deployment.schedule, CheckpointId(self.checkpoint), move |obstacle| {
            answer.send(obstacle).unwrap()
        });
        answered.recv().unwrap()
    }

    /// Starts the successor from the latest checkpoint, as a drain does if the parallelism stays.
    pub(super) fn switch(&self, running: &mut Generation, mut successor: Generation) {
        running.executor.cancel(&running.deployment.start);
        ends(&running.events, running.deployment.start.len());
        let checkpoint = CheckpointId(self.checkpoint);
        if successor.deployment.start.len() == running.deployment.start.len() {
            successor.deployment.restore = Some(RestoreFrom { checkpoint, states: self.states.clone() });
        } else {
            successor.deployment.inheritance.checkpoint = Some(checkpoint);
        }
        successor.executor.deploy(&successor.deployment);
        *running = successor;
    }

    /// Ends the input, and returns the job's sorted output.
    pub(super) fn finish(&self, mut running: Generation) -> Vec<String> {
        running.tell(CheckpointAction::Drain, 0);
        for _ in &running.deployment.start {
            let end = ends(&running.events, 1);
            assert!(matches!(end[0], TerminalState::Finished { .. }), "{end:?}");
        }
        let mut output = self.surroundings.output.committed.lock().unwrap().clone();
        output.sort_unstable();
        output
    }
}
