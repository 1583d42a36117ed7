//! The splits that were handed to a sub-task and are not read yet.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;

use crate::push::{Push, Stopped};
use crate::record::{Control, Timestamp};
use crate::runtime::exchange::gate::InputTask;

/// Splits that were handed to this sub-task, and whether more are on their way.
pub(super) struct Waiting<S> {
    pub(super) splits: VecDeque<S>,
    /// How many of them came over the exchange, each in a batch of its own. They keep their places there until they are
    /// read: so the enumerator knows of them, and hands further ones to others.
    ///
    /// Invariant: they are the last ones.
    held: usize,
    /// What the enumerator said last: whether all splits that there are at present have come.
    complete: bool,
}

impl<S> Waiting<S> {
    /// These wait from the start.
    pub(super) fn new(splits: VecDeque<S>) -> Self {
        Self { splits, held: 0, complete: false }
    }

    /// Whether every split that there is at present has come and was taken from here. That no more come may be known
    /// while some wait; nobody knows how far back those begin.
    pub(super) fn is_settled(&self) -> bool {
        self.complete && self.splits.is_empty()
    }

    /// The split whose turn it is.
    pub(super) fn pop(&mut self, input: &InputTask) -> Option<S> {
        let split = self.splits.pop_front()?;
        if self.splits.len() < self.held {
            self.held -= 1;
            input.release();
        }
        Some(split)
    }
}

/// They are shared between the input that brings them and the task that reads them.
impl<S> Push<S> for Rc<RefCell<Waiting<S>>> {
    fn push(&mut self, split: S, _time: Timestamp) -> Result<(), Stopped> {
        let mut waiting = self.borrow_mut();
        waiting.splits.push_back(split);
        waiting.held += 1;
        Ok(())
    }

    fn control(&mut self, control: Control) -> Result<(), Stopped> {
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
