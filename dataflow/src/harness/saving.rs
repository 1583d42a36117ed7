//! Savepoints of a flow under test, which another flow can restore.

use tidemill_model::checkpoint::{CheckpointAction, CheckpointCommand, CheckpointKind};
use tidemill_model::id::{CheckpointId, ExecutionVertexId, SubtaskIndex};
use tidemill_model::job_graph::JobVertex;
use tidemill_model::savepoint::{Savepoint, SavepointVertex};
use tidemill_model::time::Timestamp;
use tidemill_storage::CheckpointStorage;

use super::{Error, Harness};
use crate::user_error::UserError;

impl Harness {
    /// Writes a savepoint of the flow's current state. The folder must not already contain a savepoint.
    ///
    /// # Errors
    /// A task failed or has ended, the flow was started without checkpoints, or the folder cannot be written.
    pub fn save(&mut self, path: &str) -> Result<(), Error> {
        let Some(directory) = self.checkpoints.clone() else {
            return Err(Error::Saving("it takes no checkpoints; give it an interval and a folder for them".to_owned()));
        };
        let action = CheckpointAction::Trigger(CheckpointKind::Savepoint);
        let checkpoint = CheckpointId(self.mark + 1);
        let attempts = self.deployment.start.clone();
        self.saved.clear();
        self.executor.checkpoint(&CheckpointCommand { action, checkpoint, attempts, suspends: false });
        self.settle()?;
        while self.saved.len() < self.deployment.start.len() {
            let event = self.events.recv_timeout(super::PATIENCE).map_err(|_| Error::Stuck)?;
            self.on_event(Some(event))?;
        }
        let savepoint = self.savepoint(checkpoint)?;
        let copied = || -> Result<(), UserError> {
            let checkpoints = CheckpointStorage::open(&directory)?.job(savepoint.job);
            let target = CheckpointStorage::open(path)?.folder();
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            runtime.block_on(target.write_savepoint(&savepoint, &checkpoints)).map_err(UserError::from)
        };
        // Use a separate thread, because `block_on` must not run inside another runtime.
        let copied = std::thread::scope(|scope| scope.spawn(copied).join());
        let copied = copied.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        copied.map_err(|error| Error::Saving(error.to_string()))
    }

    fn savepoint(&self, checkpoint: CheckpointId) -> Result<Savepoint, Error> {
        let vertex = |vertex: &JobVertex| {
            let state = |subtask| {
                let id = ExecutionVertexId { vertex: vertex.id, subtask: SubtaskIndex(subtask) };
                self.saved.get(&id).cloned().ok_or_else(|| Error::Saving(format!("{id} left no state")))
            };
            let subtasks = (0..vertex.parallelism).map(state).collect::<Result<_, _>>()?;
            let operators = vertex.operators.clone();
            let max_parallelism = vertex.max_parallelism;
            Ok(SavepointVertex { operators, max_parallelism, subtasks })
        };
        let vertices = self.flow.graph().vertices.iter().map(vertex).collect::<Result<_, Error>>()?;
        Ok(Savepoint { job: self.job(), name: "test".to_owned(), checkpoint, completed: Timestamp(0), vertices })
    }
}
