//! A subtask's wait behind the barrier at which its job is handed over.

use std::time::Duration;

use crossbeam_channel::never;

use super::{TaskContext, ThreadActivity};
use crate::push::TaskStopped;

/// Time for which a barrier alone holds a task. A task manager that missed the leader's command would never resume it.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(5);

impl TaskContext {
    /// Notes that a producer waits behind this barrier. The leader's command may reach this process later.
    pub(crate) fn note_hold(&self, checkpoint: u64) {
        self.notices().hold(checkpoint);
    }

    /// Returns whether the task must wait behind this checkpoint's barrier.
    pub(crate) fn holds_at(&self, checkpoint: u64) -> bool {
        self.notices().holds_at(checkpoint)
    }

    /// Returns whether the job may be handed over at this checkpoint. It may, even if this task has resumed.
    pub(crate) fn may_hand_over_at(&self, checkpoint: u64) -> bool {
        self.notices().last_hold() == checkpoint
    }

    pub(in crate::task) fn is_held(&self) -> bool {
        self.holds_at(self.last_barrier())
    }

    /// Waits for a notification or a cancellation. Due timers do not end the wait.
    pub(in crate::task) fn wait_in_hold(&self) -> Result<(), TaskStopped> {
        let checkpoint = self.last_barrier();
        let lacks_command = || self.notices().wanted() < checkpoint;
        let wait = || self.wait_for_signal(&never(), lacks_command().then_some(COMMAND_TIMEOUT));
        if !self.meter().during(ThreadActivity::Idle, wait)? && lacks_command() {
            self.decline(checkpoint, format!("the command to hold did not arrive within {COMMAND_TIMEOUT:?}"));
            self.notices().resume(checkpoint);
        }
        Ok(())
    }
}
