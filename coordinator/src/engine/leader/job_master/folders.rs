//! Whether the leader sees what executors write into the job's checkpoint folder: on a machine where that is not mounted,
//! it is another folder.

use std::collections::{BTreeMap, BTreeSet};

use tidemill_model::checkpoint::{StateHandle, SubtaskState};
use tidemill_model::execution::Schedule;
use tidemill_model::id::{AttemptNumber, CheckpointId, ExecutionVertexId, JobId, TaskManagerId, TaskManagerName};

/// An executor process: where it runs, and of which number its attempts are.
type Process = (TaskManagerId, AttemptNumber);

/// Files by which the leader can tell whether it has the same folder as others.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Marks {
    /// What task managers have written of which nothing was seen yet: a file of each, whose name has a random part.
    pub unseen: BTreeMap<TaskManagerName, String>,
    /// Whether this leadership has seen files of others.
    pub others_seen: bool,
}

/// The processes whose files this leadership has seen.
#[derive(Debug, Default)]
pub(super) struct Folders {
    seen: BTreeSet<Process>,
    /// Those that it looks for with a checkpoint's description.
    looked_for: BTreeMap<CheckpointId, BTreeSet<Process>>,
}

impl Folders {
    /// What is to be seen before a checkpoint may be completed.
    pub(super) fn look_for(
        &mut self,
        job: JobId,
        schedule: &Schedule,
        checkpoint: CheckpointId,
        states: &BTreeMap<ExecutionVertexId, SubtaskState>,
    ) -> Marks {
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
        Marks { unseen, others_seen: !self.seen.is_empty() }
    }

    /// The storage has answered: it has seen all of them, or has said which not.
    pub(super) fn looked(&mut self, checkpoint: CheckpointId, all_seen: bool) {
        let looked_for = self.looked_for.remove(&checkpoint).unwrap_or_default();
        if all_seen {
            self.seen.extend(looked_for);
        }
    }
}
