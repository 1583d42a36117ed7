//! Work that every task does between batches: mail, processing time and checkpoint notifications.

use super::TaskContext;
use crate::push::TaskStopped;
use crate::record::{ControlElement, Timestamp};

/// The head of a chain: a source, a split enumerator, a split reader or an input gate.
pub(crate) trait ChainHead {
    fn context(&self) -> &TaskContext;

    /// Sends a control signal down the chain.
    fn send(&mut self, control: ControlElement) -> Result<(), TaskStopped>;

    /// Handles the trigger of a checkpoint whose barrier has not passed this task.
    fn on_trigger(&mut self, checkpoint: u64) -> Result<(), TaskStopped>;

    /// Stops waiting for barriers up to this checkpoint. A task without input waits for none.
    fn on_abort(&mut self, _checkpoint: u64) {}

    /// Handles the time that was requested with [`TaskContext::wake_at`].
    fn on_time(&mut self, now: Timestamp) -> Result<(), TaskStopped> {
        self.send(ControlElement::ProcessingTime(now))
    }

    /// Polls mail, time and checkpoints. Mail comes first, because a wake-up activates the other two steps.
    #[inline]
    fn take_turn(&mut self) -> Result<(), TaskStopped> {
        self.context().poll()?;
        self.poll_time()?;
        self.poll_checkpoints()
    }

    #[inline]
    fn poll_time(&mut self) -> Result<(), TaskStopped> {
        self.context().take_due().map_or(Ok(()), |now| self.on_time(now))
    }

    /// Handles notifications. Behind the barrier of a hold, it returns only when that hold ends.
    #[inline]
    fn poll_checkpoints(&mut self) -> Result<(), TaskStopped> {
        if self.context().has_checkpoint_news() { handle_notices_and_hold(self) } else { Ok(()) }
    }
}

/// A held task reads neither its input nor its clock. Its barrier has flushed all outputs.
#[cold]
fn handle_notices_and_hold(task: &mut (impl ChainHead + ?Sized)) -> Result<(), TaskStopped> {
    handle_notices(task)?;
    while task.context().is_held() {
        // A sink may have consumed a wake-up while it committed.
        if !task.context().has_checkpoint_news() {
            task.context().wait_in_hold()?;
        }
        handle_notices(task)?;
    }
    Ok(())
}

fn handle_notices(task: &mut (impl ChainHead + ?Sized)) -> Result<(), TaskStopped> {
    task.on_abort(task.context().aborted());
    if let Some(checkpoint) = task.context().take_completed() {
        task.send(ControlElement::Completed(checkpoint))?;
        task.context().confirm(checkpoint);
    }
    task.context().wanted_trigger().map_or(Ok(()), |checkpoint| task.on_trigger(checkpoint))
}
