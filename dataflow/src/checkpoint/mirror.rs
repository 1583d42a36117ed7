//! A mirror's thread: copies the files of other task managers' subtasks, checkpoint after checkpoint.

use std::collections::BTreeSet;
use std::io::Write;

use crossbeam_channel::Receiver;
use tidemill_model::checkpoint::StateHandle;
use tidemill_model::id::{CheckpointId, ExecutionVertexId};
use tidemill_model::job_graph::JobGraph;
use tidemill_model::protocol::MirrorCopy;
use tidemill_storage::{JobStorage, LocalCopy};

use super::{Error, OpenedSavepoint, waiting_runtime};

/// A completed checkpoint, and the subtasks whose files to copy.
pub(crate) type CopyOrder = (CheckpointId, Vec<ExecutionVertexId>);

pub(crate) struct Mirror<'a> {
    pub(crate) graph: &'a JobGraph,
    pub(crate) storage: JobStorage,
    pub(crate) copies: LocalCopy,
    pub(crate) orders: Receiver<CopyOrder>,
}

impl Mirror<'_> {
    /// Follows the newest order until the channel closes. Logs whenever the outcome changes.
    ///
    /// Calls `report` with each complete copy, and with `None` after a failure.
    pub(crate) fn run(&self, report: impl Fn(Option<MirrorCopy>)) {
        let mut was_complete = None;
        for order in &self.orders {
            let (checkpoint, subtasks) = self.orders.try_iter().last().unwrap_or(order);
            let outcome = self.copy(checkpoint, &subtasks);
            match outcome {
                Ok(true) => report(Some(MirrorCopy { checkpoint, subtasks: subtasks.into_iter().collect() })),
                Err(_) if self.orders.is_empty() => report(None),
                Ok(false) | Err(_) => {}
            }
            // A newer checkpoint may have replaced the files meanwhile.
            if !self.orders.is_empty() || was_complete.replace(outcome.is_ok()) == Some(outcome.is_ok()) {
                continue;
            }
            // A closed log must not end the mirror.
            let _ = match outcome {
                Ok(_) => writeln!(std::io::stderr(), "the mirror has all files of checkpoint {checkpoint}"),
                Err(error) => writeln!(std::io::stderr(), "cannot mirror checkpoint {checkpoint}: {error}"),
            };
        }
    }

    /// Returns whether the copy is complete. A newer order interrupts it.
    fn copy(&self, checkpoint: CheckpointId, subtasks: &[ExecutionVertexId]) -> Result<bool, Error> {
        let source = OpenedSavepoint::of_checkpoint(self.storage.clone(), checkpoint)?;
        let mut paths = BTreeSet::new();
        for (vertex, subtask) in subtasks.iter().filter_map(|id| Some((self.graph.vertex(id.vertex)?, id.subtask))) {
            for earlier in source.of_subtask(vertex, subtask)? {
                paths.extend(earlier.state.0.iter().filter_map(StateHandle::path).map(str::to_owned));
            }
        }
        self.copies.prune(CheckpointId(u64::MAX), &paths);
        let runtime = waiting_runtime()?;
        for path in paths.iter().filter(|path| self.copies.find(path).is_none()) {
            runtime.block_on(self.storage.download(path, &self.copies))?;
            if !self.orders.is_empty() {
                break;
            }
        }
        Ok(paths.iter().all(|path| self.copies.find(path).is_some()))
    }
}
