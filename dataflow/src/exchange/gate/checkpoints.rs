//! An input task's checkpoint handling apart from barrier alignment: restore, notifications and unaligned snapshots.

use super::element::Element;
use super::overtaking::UnalignedSnapshot;
use super::{ChannelReadMode, InputGate, InputTask, LATEST_TIME};
use crate::push::TaskStopped;
use crate::record::{ControlElement, END_OF_TIME};
use crate::task::{ChainHead, TaskContext};

impl InputGate {
    /// Adds the highest event time to the snapshot of the barrier about to pass.
    #[cold]
    pub(super) fn keep_time(&self) {
        if let Some(latest) = self.alignment.latest() {
            self.context.keep_value(self.context.first_uid().state(LATEST_TIME), latest);
        }
    }
}

impl InputTask {
    /// Waits for all inputs of a task restored as finished to end again. Returns false on the first other element,
    /// which it processes: after a savepoint, the inputs may differ.
    pub(super) fn has_nothing_more(&mut self) -> Result<bool, TaskStopped> {
        while !self.ended() {
            let Some((channel, taken)) = self.gate.next(ChannelReadMode::Come)? else { continue };
            match taken.as_ref().ok().and_then(Element::control) {
                Some(
                    control @ (ControlElement::Ending
                    | ControlElement::Watermark(END_OF_TIME)
                    | ControlElement::EndOfInput),
                ) => {
                    self.gate.alignment.step(channel, control);
                }
                _ => {
                    self.element(channel, taken)?;
                    if let Some(checkpoint) = self.take_reached() {
                        self.gate.context.barrier_passed(checkpoint);
                        self.poll_checkpoints()?;
                    }
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    /// Takes an unaligned snapshot if the barriers have not all arrived in time.
    #[cold]
    pub(super) fn overtake_if_late(&mut self) -> Result<(), TaskStopped> {
        let context = self.gate.context.clone();
        if let Some(checkpoint) = self.gate.alignment.overtake(context.processing_time()) {
            self.gate.keep_time();
            self.next.control(ControlElement::Barrier(checkpoint))?;
            let parts = context.begin_snapshot(checkpoint);
            self.gate.begin_overtaking(UnalignedSnapshot::new(checkpoint, parts, self.gate.record_type));
        } else if let Some(overtake_at) = self.gate.alignment.overtakes_at() {
            context.wake_at(overtake_at);
        }
        Ok(())
    }
}

impl ChainHead for InputTask {
    fn context(&self) -> &TaskContext {
        &self.gate.context
    }

    fn send(&mut self, control: ControlElement) -> Result<(), TaskStopped> {
        self.next.control(control)
    }

    fn on_trigger(&mut self, checkpoint: u64) -> Result<(), TaskStopped> {
        if let Some(overtake_at) = self.gate.context.overtaking_time(checkpoint) {
            self.gate.alignment.expect(checkpoint, overtake_at);
        }
        Ok(())
    }

    fn on_abort(&mut self, checkpoint: u64) {
        self.gate.alignment.abort(checkpoint);
    }
}
