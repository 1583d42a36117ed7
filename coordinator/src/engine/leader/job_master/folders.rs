//! Verifies that the leader and the executors share the job's checkpoint folder. A missing mount makes the same path a
//! different folder.

use std::collections::{BTreeMap, BTreeSet};

use tidemill_model::checkpoint::{StateHandle, SubtaskState};
use tidemill_model::execution::Schedule;
use tidemill_model::id::{AttemptNumber, CheckpointId, ExecutionVertexId, JobId, TaskManagerId, TaskManagerName};

/// Identifies an executor.
type Process = (TaskManagerId, AttemptNumber);

/// Files by which the leader verifies that it shares the executors' folder.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SharedFolderMarkers {
    /// One file from each unverified task manager. File names have a random part.
    pub unseen: BTreeMap<TaskManagerName, String>,
    /// Whether this leader has already seen an executor's files.
    pub others_seen: bool,
}

/// Executors whose files this leader has seen.
#[derive(Debug, Default)]
pub(super) struct SharedFolderCheck {
    seen: BTreeSet<Process>,
    /// Executors being verified with each checkpoint's metadata write.
    looked_for: BTreeMap<CheckpointId, BTreeSet<Process>>,
}

impl SharedFolderCheck {
    /// Returns the files that must be visible before a checkpoint may complete.
    pub(super) fn look_for(
        &mut self,
        job: JobId,
        schedule: &Schedule,
        checkpoint: CheckpointId,
        states: &BTreeMap<ExecutionVertexId, SubtaskState>,
    ) -> SharedFolderMarkers {
        let own = format!("{checkpoint}/");
        let mut processes = BTreeSet::new();
        let mut unseen = BTreeMap::new();
        let looked_for = self.looked_for.entry(checkpoint).or_default();
        for (attempt, slot) in schedule.attempt_ids(job) {
            let process = (slot.task_manager, attempt.attempt);
            processes.insert(process);
            if self.seen.contains(&process) || looked_for.contains(&process) {
                continue;
            }
            let handles = states.get(&attempt.vertex).into_iter().flat_map(|state| &state.0);
            let written = handles.filter_map(StateHandle::path).find(|path| path.starts_with(&own));
            if let (Some(path), Some(location)) = (written, schedule.task_managers.get(&slot.task_manager)) {
                looked_for.insert(process);
                unseen.insert(location.name.clone(), path.to_owned());
            }
        }
        self.seen.retain(|process| processes.contains(process));
        SharedFolderMarkers { unseen, others_seen: !self.seen.is_empty() }
    }

    /// Records whether the storage found all files from `look_for`.
    pub(super) fn looked(&mut self, checkpoint: CheckpointId, all_seen: bool) {
        let looked_for = self.looked_for.remove(&checkpoint).unwrap_or_default();
        if all_seen {
            self.seen.extend(looked_for);
        }
    }
}
