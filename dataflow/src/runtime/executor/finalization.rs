//! Job finalization: publishes or removes the output that sinks have staged or prepared.

use std::fmt::Display;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;

use tidemill_model::checkpoint::RestoreFrom;
use tidemill_model::execution::{Failure, FailureKind, Finalization};
use tidemill_model::id::{AttemptNumber, ExecutionVertexId};

use super::{Executor, checkpoint_failure};
use crate::engine::snapshot::StateId;
use crate::runtime::checkpoint::Restored;
use crate::runtime::sink::{FILES, FileOutput, commit_failure_kind, staged};
use crate::user_error::{UserError, panic_message};

impl Executor {
    /// Publishes or removes the job's staged output. Idempotent.
    ///
    /// # Errors
    /// Returns the first failure. One file output's failure does not stop the remaining outputs.
    pub fn finalize(&self, finalization: &Finalization) -> Result<(), Failure> {
        let mut result = Ok(());
        let (Finalization::Commit { checkpoint: last, .. } | Finalization::Abort { checkpoint: last, .. }) =
            finalization;
        if let Some(last) = last {
            result = self.commit_transactions(last);
        }
        if result.is_err() && matches!(finalization, Finalization::Commit { .. }) {
            // The commit will be retried. Publish nothing yet, so partial output is not mistaken for the whole.
            return result;
        }
        for (output, subtasks) in self.flow.outputs() {
            if let Some(last) = last
                && let Err(failure) = self.commit_last(output, &subtasks, last)
            {
                result = result.and(Err(failure));
                continue;
            }
            let outcome = match (output, finalization) {
                (FileOutput::Staged(output), Finalization::Commit { attempts, .. }) => {
                    let named: Vec<AttemptNumber> =
                        subtasks.iter().filter_map(|subtask| attempts.get(subtask).copied()).collect();
                    if named.len() < subtasks.len() {
                        result = result.and(Err(unnamed(&output.path, named.len(), subtasks.len())));
                        continue;
                    }
                    output.commit(self.job, &named)
                }
                (FileOutput::Staged(_), Finalization::Abort { keeps_staged: true, .. }) => Ok(()),
                (FileOutput::Staged(output), Finalization::Abort { .. }) => output.abort(self.job),
                (FileOutput::Rolling(output), Finalization::Commit { .. } | Finalization::Abort { .. }) => {
                    output.remove_unfinished(self.job)
                }
            };
            if let Err(error) = outcome {
                // The job has written to this path before, so treat file system errors as transient.
                let passes = matches!(error, staged::Error::Io { .. });
                let kind = if passes { FailureKind::Io } else { error.kind() };
                let failure = Failure { kind, vertex: None, operator: None, message: error.to_string() };
                result = result.and(Err(failure));
            }
        }
        result
    }

    /// Commits the user sinks' transactions in the job's final checkpoint.
    fn commit_transactions(&self, last: &RestoreFrom) -> Result<(), Failure> {
        let Some(checkpointing) = self.checkpointing.as_ref().map_err(Failure::clone)? else { return Ok(()) };
        for (uid, commit) in self.flow.committers() {
            for state in last.states.values() {
                let restored = Restored::of_one(state.clone(), &checkpointing.storage)
                    .map_err(|error| checkpoint_failure(&error))?;
                commit_prepared(uid, || commit(uid, &restored))?;
            }
        }
        Ok(())
    }

    /// Commits a file sink's transactions in the job's final checkpoint.
    fn commit_last(
        &self,
        output: &FileOutput,
        subtasks: &[ExecutionVertexId],
        last: &RestoreFrom,
    ) -> Result<(), Failure> {
        let Some(checkpointing) = self.checkpointing.as_ref().map_err(Failure::clone)? else { return Ok(()) };
        for subtask in subtasks {
            let (Some(state), Some(vertex)) = (last.states.get(subtask), self.flow.graph().vertex(subtask.vertex))
            else {
                continue;
            };
            let Some(sink) = vertex.operators.last() else { continue };
            let id = StateId { operator: sink.uid.clone(), name: FILES.to_owned() };
            let restored =
                Restored::of_one(state.clone(), &checkpointing.storage).map_err(|error| checkpoint_failure(&error))?;
            output.commit_last(self.job, &id, &restored)?;
        }
        Ok(())
    }
}

/// Calls a user's sink outside its task. A panic gets its own failure kind, because each retry would panic again.
fn commit_prepared(uid: &str, commit: impl FnOnce() -> Result<(), UserError>) -> Result<(), Failure> {
    let failure = |kind, reason: &dyn Display| Failure {
        kind,
        vertex: None,
        operator: Some(uid.to_owned()),
        message: format!("commit: {reason}"),
    };
    match catch_unwind(AssertUnwindSafe(commit)) {
        Ok(committed) => committed.map_err(|error| failure(commit_failure_kind(&error), &error)),
        Err(panic) => Err(failure(FailureKind::Panic, &panic_message(panic.as_ref()))),
    }
}

fn unnamed(path: &Path, named: usize, subtasks: usize) -> Failure {
    let message = format!(
        "publish {}: the leader named attempts of {named} of its {subtasks} sub-tasks; coordinators and task managers \
         must be of releases that fit",
        path.display()
    );
    Failure { kind: FailureKind::InvalidInput, vertex: None, operator: None, message }
}
