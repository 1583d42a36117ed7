//! The subtask of a source without splits.

use std::marker::PhantomData;

use tidemill_model::execution::Failure;

use super::{Reading, SplitlessReader, SplitlessSource, StartPosition};
use crate::push::{Push, TaskStopped};
use crate::record::{ControlElement, END_OF_TIME};
use crate::task::{ChainHead, Task, TaskContext, TaskSetup};

/// The records of a source without splits.
pub struct FromSource<S> {
    source: S,
}

impl<S> FromSource<S> {
    /// Creates the stream of `source`.
    pub fn new(source: S) -> Self {
        Self { source }
    }
}

impl<S: SplitlessSource> FromSource<S> {
    pub(crate) fn open<N: Push<S::Out> + 'static>(&self, next: N, setup: &TaskSetup) -> Result<Box<dyn Task>, Failure> {
        let context = setup.context();
        let state = context.first_uid().state(POSITION);
        let begin = match setup.other_parallelism(&state) {
            None => setup.restored_values(&state)?.pop().map(StartPosition::Resumed),
            Some(_) => Some(setup.union_values(&state)?).filter(|all| !all.is_empty()).map(StartPosition::Rescaled),
        };
        let reader = self.source.open(context, begin.unwrap_or(StartPosition::New))?;
        let context = context.clone();
        Ok(Box::new(SourceTask { reader, next, context, records: PhantomData }))
    }

    pub(crate) fn check_position(&self, setup: &TaskSetup) -> Result<(), Failure> {
        type Position<S> = <<S as SplitlessSource>::Reader as SplitlessReader<<S as SplitlessSource>::Out>>::Position;
        setup.restored_values::<Position<S>>(&setup.context().first_uid().state(POSITION)).map(|_| ())
    }
}

/// Name of the state that holds the read position.
const POSITION: &str = "position";

struct SourceTask<T, R, N> {
    reader: R,
    next: N,
    context: TaskContext,
    records: PhantomData<fn(T)>,
}

impl<T, R: SplitlessReader<T>, N: Push<T>> SourceTask<T, R, N> {
    /// Adds the read position to the current snapshot. Final snapshots include it too, because rescaling needs every
    /// subtask's position.
    fn keep_position(&self) {
        self.context.keep_value(self.context.first_uid().state(POSITION), self.reader.position());
    }

    /// Stays out of line, so that the chain's loop has the registers to itself.
    #[inline(never)]
    fn read(&mut self) -> Result<Reading, TaskStopped> {
        self.reader.read(&mut self.next, &self.context)
    }
}

impl<T, R: SplitlessReader<T>, N: Push<T>> ChainHead for SourceTask<T, R, N> {
    fn context(&self) -> &TaskContext {
        &self.context
    }

    fn send(&mut self, control: ControlElement) -> Result<(), TaskStopped> {
        self.next.control(control)
    }

    fn on_trigger(&mut self, checkpoint: u64) -> Result<(), TaskStopped> {
        self.keep_position();
        self.send(ControlElement::Barrier(checkpoint))?;
        self.context.barrier_passed(checkpoint);
        Ok(())
    }
}

impl<T, R: SplitlessReader<T>, N: Push<T>> Task for SourceTask<T, R, N> {
    fn run(&mut self) -> Result<(), TaskStopped> {
        if self.context.had_finished() && self.reader.has_ended() {
            self.keep_position();
            return self.next.control(ControlElement::FinishedBefore);
        }
        loop {
            self.take_turn()?;
            if self.context.is_suspending() {
                self.next.flush()?;
                self.context.wait(std::time::Duration::from_secs(1))?;
                continue;
            }
            let rest = self.context.rest().map(Reading::Wait);
            match rest.map_or_else(|| self.read(), Ok)? {
                Reading::More => {}
                Reading::Wait(duration) => {
                    self.next.flush()?;
                    self.context.wait(duration)?;
                }
                Reading::Ended => break,
            }
            if self.context.is_draining() {
                break;
            }
        }
        self.keep_position();
        self.next.control(ControlElement::Ending)?;
        self.next.control(ControlElement::Watermark(END_OF_TIME))?;
        self.next.control(ControlElement::EndOfInput)
    }
}
