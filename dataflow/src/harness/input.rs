//! The inputs of a flow under test: pipes whose elements a test feeds one by one.

use crossbeam_channel::{Receiver, Select, Sender, TryRecvError, bounded};
use tidemill_model::execution::{Failure, FailureKind};

use super::Error;
use crate::operator::SENT_WATERMARK;
use crate::pipe::{Pipe, Placement};
use crate::push::{Push, Stopped};
use crate::record::{Control, Data, Timestamp};
use crate::task::{Task, TaskContext, TaskSetup};

/// Inbox capacity. Each call feeds at most two elements and a mark, then waits until they are consumed.
const INBOX_ELEMENTS: usize = 8;

pub(super) enum FedElement<T> {
    Record(T, Timestamp),
    Control(Control),
}

/// A type-erased feeder.
pub(super) trait AnyFeeder: Send {
    fn control(&self, control: Control) -> Result<(), Error>;
}

/// The feeding end of an input.
#[derive(Debug)]
pub struct Feeder<T> {
    pub(super) elements: Sender<FedElement<T>>,
}

impl<T> Clone for Feeder<T> {
    fn clone(&self) -> Self {
        Self { elements: self.elements.clone() }
    }
}

impl<T> Feeder<T> {
    pub(super) fn feed(&self, element: FedElement<T>) -> Result<(), Error> {
        self.elements.try_send(element).map_err(|_| Error::Stuck)
    }

    pub(super) fn is_same(&self, other: &Self) -> bool {
        self.elements.same_channel(&other.elements)
    }
}

impl<T: Send> AnyFeeder for Feeder<T> {
    fn control(&self, control: Control) -> Result<(), Error> {
        self.feed(FedElement::Control(control))
    }
}

/// The records that a test feeds.
pub struct FromTest<T> {
    elements: Receiver<FedElement<T>>,
}

impl<T> FromTest<T> {
    /// Creates the pipe and its feeder.
    #[must_use]
    pub fn new() -> (Self, Feeder<T>) {
        let (feeder, elements) = bounded(INBOX_ELEMENTS);
        (Self { elements }, Feeder { elements: feeder })
    }
}

impl<T: Data> Pipe for FromTest<T> {
    type Out = T;
    type Placed = Self;

    fn fuse<N: Push<T> + 'static>(&self, next: N, setup: &TaskSetup) -> Result<Box<dyn Task>, Failure> {
        let context = setup.context();
        if context.parallelism() != 1 {
            let message = format!(
                "cannot feed test input: the input has {} subtasks, but only one can be fed; leave its parallelism \
                 at 1",
                context.parallelism()
            );
            return Err(context.failure(FailureKind::InvalidInput, None, message));
        }
        let watermark = setup.sent_watermark(&context.first_uid().state(SENT_WATERMARK))?;
        Ok(Box::new(FedTask { elements: self.elements.clone(), watermark, next, context: context.clone() }))
    }

    fn check_state(&self, _setup: &TaskSetup) -> Result<(), Failure> {
        Ok(())
    }

    fn place(self, placement: &mut Placement<'_>) -> Self {
        placement.whole_vertex();
        self
    }
}

/// A chain that a test feeds.
struct FedTask<T, N> {
    elements: Receiver<FedElement<T>>,
    /// The highest watermark that was fed.
    watermark: Timestamp,
    next: N,
    context: TaskContext,
}

impl<T, N: Push<T>> FedTask<T, N> {
    /// Waits for the next element. Returns `None` if mail arrives or an operator's wake-up is due first.
    fn take(&mut self) -> Result<Option<FedElement<T>>, Stopped> {
        match self.elements.try_recv() {
            Ok(element) => return Ok(Some(element)),
            Err(TryRecvError::Empty) => self.next.flush()?,
            Err(TryRecvError::Disconnected) => {}
        }
        let mut select = Select::new();
        let mail = select.recv(self.context.mailbox());
        select.recv(&self.elements);
        let ready = match self.context.until_due() {
            None => select.select(),
            Some(timeout) => match select.select_timeout(timeout) {
                Ok(ready) => ready,
                Err(_) => return Ok(None),
            },
        };
        if ready.index() == mail {
            self.context.on_mail(ready.recv(self.context.mailbox()))?;
            return Ok(None);
        }
        match ready.recv(&self.elements) {
            Ok(element) => Ok(Some(element)),
            // The test is over.
            Err(error) => self.context.on_mail(Err(error)).map(|()| None),
        }
    }
}

impl<T, N: Push<T>> Task for FedTask<T, N> {
    fn run(&mut self) -> Result<(), Stopped> {
        if self.watermark > Timestamp::MIN {
            self.next.control(Control::Watermark(self.watermark))?;
        }
        loop {
            self.context.poll()?;
            let element = self.take()?;
            if let Some(now) = self.context.take_due() {
                self.next.control(Control::ProcessingTime(now))?;
            }
            match element {
                Some(FedElement::Record(record, time)) => self.next.push(record, time)?,
                Some(FedElement::Control(control)) => {
                    self.next.control(control)?;
                    if let Control::Watermark(time) = control {
                        self.watermark = self.watermark.max(time);
                    }
                    if let Control::Barrier(checkpoint) = control {
                        self.context.keep_value(self.context.first_uid().state(SENT_WATERMARK), self.watermark);
                        self.context.barrier_passed(checkpoint);
                    }
                    if control == Control::EndOfInput {
                        return Ok(());
                    }
                }
                None => {}
            }
        }
    }
}
