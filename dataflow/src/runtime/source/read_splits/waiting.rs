//! The queue of a sub-task's assigned, unopened splits.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;

use crate::push::{Push, Stopped};
use crate::record::{Control, Timestamp};
use crate::runtime::exchange::gate::InputTask;
use crate::runtime::source::enumerate::RESUMES;

/// Queued splits, and whether more are expected.
pub(super) struct Waiting<S> {
    pub(super) splits: VecDeque<S>,
    /// Number of queued splits that came over the exchange, one per batch. They hold channel capacity until opened, so
    /// the enumerator assigns further splits to other readers.
    ///
    /// Invariant: they are the last elements of `splits`.
    held: usize,
    /// Whether the enumerator last reported that all currently known splits are assigned.
    complete: bool,
    /// Whether the enumerator's first element announced new input. `None` before that element.
    pub(super) resumes: Option<bool>,
}

impl<S> Waiting<S> {
    /// Creates a queue with the restored splits.
    pub(super) fn new(splits: VecDeque<S>) -> Self {
        Self { splits, held: 0, complete: false, resumes: None }
    }

    /// Returns whether all currently known splits have arrived and been opened. A split still in the queue may start at
    /// any event time.
    pub(super) fn is_settled(&self) -> bool {
        self.complete && self.splits.is_empty()
    }

    /// Takes the next split and frees any channel capacity that it holds.
    pub(super) fn pop(&mut self, input: &InputTask) -> Option<S> {
        let split = self.splits.pop_front()?;
        if self.splits.len() < self.held {
            self.held -= 1;
            input.release();
        }
        Some(split)
    }
}

/// The queue is shared between the input gate and the reading task.
impl<S> Push<S> for Rc<RefCell<Waiting<S>>> {
    fn push(&mut self, split: S, _time: Timestamp) -> Result<(), Stopped> {
        let mut waiting = self.borrow_mut();
        waiting.splits.push_back(split);
        waiting.held += 1;
        waiting.resumes.get_or_insert(false);
        Ok(())
    }

    fn control(&mut self, control: Control) -> Result<(), Stopped> {
        self.borrow_mut().resumes.get_or_insert(control == RESUMES);
        match control {
            Control::Idle | Control::EndOfInput => self.borrow_mut().complete = true,
            Control::Active => self.borrow_mut().complete = false,
            Control::Watermark(_)
            | Control::Barrier(_)
            | Control::ProcessingTime(_)
            | Control::SplitBegins
            | Control::SplitsWait(_)
            | Control::Completed(_)
            | Control::FinishedBefore => {}
        }
        Ok(())
    }

    fn flush(&mut self) -> Result<(), Stopped> {
        Ok(())
    }
}
