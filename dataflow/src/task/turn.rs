//! Work that every task does between batches: mail, processing time and checkpoint notifications.

use super::TaskContext;
use crate::push::Stopped;
use crate::record::{Control, Timestamp};

/// The head of a chain: a source, a split enumerator, a split reader or an input gate.
pub(crate) trait TakeTurns {
    fn context(&self) -> &TaskContext;

    /// Sends a control signal down the chain.
    fn send(&mut self, control: Control) -> Result<(), Stopped>;

    /// Handles the trigger of a checkpoint whose barrier has not passed this task.
    fn on_trigger(&mut self, checkpoint: u64) -> Result<(), Stopped>;

    /// Stops waiting for barriers up to this checkpoint. A task without input waits for none.
    fn on_abort(&mut self, _checkpoint: u64) {}

    /// Handles the time that was requested with [`TaskContext::wake_at`].
    fn on_time(&mut self, now: Timestamp) -> Result<(), Stopped> {
        self.send(Control::ProcessingTime(now))
    }

    /// Polls mail, time and checkpoints. Mail comes first, because a wake-up activates the other two steps.
    #[inline]
    fn take_turn(&mut self) -> Result<(), Stopped> {
        self.context().poll()?;
        self.poll_time()?;
        self.poll_checkpoints()
    }

    #[inline]
    fn poll_time(&mut self) -> Result<(), Stopped> {
        self.context().take_due().map_or(Ok(()), |now| self.on_time(now))
    }

    #[inline]
    fn poll_checkpoints(&mut self) -> Result<(), Stopped> {
        if self.context().has_checkpoint_news() { handle_notices(self) } else { Ok(()) }
    }
}

#[cold]
fn handle_notices(task: &mut (impl TakeTurns + ?Sized)) -> Result<(), Stopped> {
    task.on_abort(task.context().aborted());
    if let Some(checkpoint) = task.context().take_completed() {
        task.send(Control::Completed(checkpoint))?;
        task.context().confirm(checkpoint);
    }
    task.context().wanted_trigger().map_or(Ok(()), |checkpoint| task.on_trigger(checkpoint))
}
