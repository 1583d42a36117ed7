//! Changes a job that reaches no barrier. Its successor starts from the newest checkpoint.

use std::time::Duration;

use tidemill_model::checkpoint::CheckpointKind;
use tidemill_model::id::CheckpointId;
use tidemill_model::savepoint::UnclaimedStatePolicy;
use tidemill_model::status::Work;
use tidemill_model::time::Instant;

use crate::engine::leader::job_master::{JobMaster, JobMasterAction};

/// A job counts as stuck after this many restarts without a checkpoint, or after this time without slots.
const STUCK_RESTARTS: usize = 3;
const STUCK_WITHOUT_SLOTS: Duration = Duration::from_secs(10);

/// Time for which a subtask may be busy without a record or a checkpoint, before an upgrade stops it.
const HUNG: Duration = Duration::from_secs(30);

impl JobMaster {
    /// Returns whether the restart must wait.
    pub(super) fn replace_stuck_job(&mut self, now: Instant, actions: &mut Vec<JobMasterAction>) -> bool {
        if self.is_moving() {
            return false;
        }
        let newest = self.job.checkpoints.completed.values().next_back();
        let restarts = self.job.restart_causes(newest.map_or(self.job.submitted, |newest| newest.completed)).count();
        let lacks_slots = self.slots.waiting_since.is_some_and(|since| now.since(since) >= STUCK_WITHOUT_SLOTS);
        if restarts < STUCK_RESTARTS && !lacks_slots && !self.reshape.current.was_hung {
            return false;
        }
        if let Some(checkpoint) = self.plan_from_newest(actions) {
            self.hand_over(checkpoint, None, actions);
        }
        self.reshape.current.obstacle.is_none()
    }

    /// Measures how long a function has not returned during an upgrade. Returns whether the ordinary steps must wait for
    /// a rescue.
    pub(super) fn watch_for_hang(&mut self, now: Instant) -> bool {
        let hangs = |work: Work| work.busy_ms > 0 && work == Work { busy_ms: work.busy_ms, ..Work::default() };
        let is_hung = self.job.reshaping.is_upgrading()
            && self
                .figures(now)
                .iter()
                .any(|(.., executor)| executor.subtasks.iter().any(|(_, subtask)| hangs(subtask.recent)));
        let (current, latest) = (&mut self.reshape.current, self.job.checkpoints.latest());
        let since =
            current.hung_since.filter(|(_, checkpoint)| Some(*checkpoint) == latest).map_or(now, |(since, _)| since);
        current.hung_since = is_hung.then_some(since).zip(latest);
        current.was_hung = false;
        self.is_hung(now)
    }

    pub(in crate::engine::leader::job_master) fn is_hung(&self, now: Instant) -> bool {
        let awaits_hand_over = self.job.reshaping.is_upgrading() && self.job.reshaping.switch().is_none();
        awaits_hand_over && self.reshape.current.hung_since.is_some_and(|(since, _)| now.since(since) >= HUNG)
    }

    /// Returns the reason to stop a hung job, once its upgrade has passed the checks.
    pub(in crate::engine::leader::job_master) fn prepare_rescue(
        &mut self,
        now: Instant,
        actions: &mut Vec<JobMasterAction>,
    ) -> Option<String> {
        // Since the move was chosen, the reshape has measured the hang again, and a checkpoint may have failed the job.
        if !self.is_hung(now) || self.deciding {
            return None;
        }
        self.plan_from_newest(actions)?;
        self.reshape.current.hung_since = None;
        self.reshape.current.was_hung = true;
        Some(format!("an upgrade replaces the job, of which a subtask has hung for {HUNG:?}"))
    }

    /// Tries the successor on the newest checkpoint, and returns that checkpoint once the successor has passed.
    fn plan_from_newest(&mut self, actions: &mut Vec<JobMasterAction>) -> Option<CheckpointId> {
        let request = self.job.reshaping.pending.as_ref()?.request.as_ref()?;
        let current = &mut self.reshape.current;
        let Some(newest) = self.job.checkpoints.completed.values().next_back() else {
            current.obstacle =
                Some("the job does not run, and has no checkpoint; cancel it, and submit it anew".to_owned());
            return None;
        };
        // Only in a periodic checkpoint does the plan find a removed sink's uncommitted output.
        if request.unclaimed == UnclaimedStatePolicy::Leave && newest.kind == CheckpointKind::Savepoint {
            current.obstacle = Some(
                "the job does not run, and its sinks may hold output; upgrade it without discarding state".to_owned(),
            );
            return None;
        }
        let checkpoint = newest.id;
        // A program that read an earlier savepoint may not read a periodic checkpoint.
        if current.sample.take_if(|sample| *sample != checkpoint).is_some() {
            current.successor = None;
            self.end_preparation(actions);
        }
        self.plan(Some(checkpoint), actions).then_some(checkpoint)
    }
}
