//! Where a job's state is mirrored, and which copies are current.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use tidemill_model::id::{CheckpointId, ExecutionVertexId, TaskManagerId};
use tidemill_model::protocol::{MirrorCopy, Progress};
use tidemill_model::time::Instant;

use crate::engine::leader::placement::SlotKey;

/// Time that a mirror has for a checkpoint's new files, before its copy counts as outdated.
const COPY_LAG_MAX: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, Copy)]
pub(super) struct MirrorHost {
    pub(super) task_manager: TaskManagerId,
    /// Whether it had a free slot. Otherwise the subtasks share one of the job's slots there.
    pub(super) has_room: bool,
}

#[derive(Debug, Default)]
pub(super) struct JobMirrors {
    pub(super) is_wanted: bool,
    pub(super) hosts: BTreeMap<SlotKey, MirrorHost>,
    /// The task managers that can mirror, and have heard from this master.
    pub(super) told: BTreeSet<TaskManagerId>,
    /// The complete copy that each mirror has reported last.
    pub(super) copies: BTreeMap<TaskManagerId, MirrorCopy>,
    /// The checkpoints of the last [`COPY_LAG_MAX`], with their times of completion.
    recent: VecDeque<(Instant, CheckpointId)>,
    /// The newest checkpoint before those. A current copy has it, or a later one.
    due: CheckpointId,
}

impl JobMirrors {
    pub(super) fn observe(&mut self, task_manager: TaskManagerId, progress: &Progress) {
        // Without figures, no executor may have spoken yet.
        if progress.wants_mirror || (!progress.figures.is_empty() && self.told.contains(&task_manager)) {
            self.is_wanted = progress.wants_mirror;
        }
        match &progress.copy {
            Some(copy) => self.copies.insert(task_manager, copy.clone()),
            None => self.copies.remove(&task_manager),
        };
    }

    pub(super) fn note_checkpoint(&mut self, now: Instant, checkpoint: CheckpointId) {
        self.recent.push_back((now, checkpoint));
        self.age(now);
    }

    pub(super) fn age(&mut self, now: Instant) {
        while let Some(&(_, checkpoint)) = self.recent.front().filter(|(at, _)| now.since(*at) >= COPY_LAG_MAX) {
            self.due = checkpoint;
            self.recent.pop_front();
        }
    }

    /// Returns the time until a copy may become outdated; `None` if none can.
    pub(super) fn time_to_age(&self, now: Instant) -> Option<Duration> {
        let (completed, _) = self.recent.front().filter(|_| !self.copies.is_empty())?;
        Some(COPY_LAG_MAX.saturating_sub(now.since(*completed)))
    }

    /// Returns the slot's mirror if it has a current copy of these subtasks.
    pub(super) fn current(&self, key: &SlotKey, subtasks: &[ExecutionVertexId]) -> Option<TaskManagerId> {
        let mirror = self.hosts.get(key)?.task_manager;
        let copy = self.copies.get(&mirror)?;
        (copy.checkpoint >= self.due && subtasks.iter().all(|id| copy.subtasks.contains(id))).then_some(mirror)
    }

    /// Forgets a task manager that is lost, or has deleted the job's files.
    pub(super) fn forget(&mut self, task_manager: TaskManagerId) {
        self.told.remove(&task_manager);
        self.hosts.retain(|_, mirror| mirror.task_manager != task_manager);
        self.copies.remove(&task_manager);
    }
}
