//! The inputs of a flow under test: pipes whose elements a test feeds one by one.

use crossbeam_channel::{Receiver, Select, Sender, TryRecvError, bounded};
use tidemill_model::execution::{Failure, FailureKind};

use super::Error;
use crate::operator::SENT_WATERMARK;
use crate::pipe::{OperatorPlacement, Pipe};
use crate::push::{Push, TaskStopped};
use crate::record::{ControlElement, Data, Timestamp};
use crate::task::{Task, TaskContext, TaskSetup};

/// Inbox capacity. Each call feeds at most two elements and a mark, then waits until they are consumed.
const INBOX_ELEMENTS: usize = 8;

pub(super) enum TestInputElement<T> {
    Record(T, Timestamp),
    Control(ControlElement),
}

pub(super) trait AnyTestInputSender: Send {
    fn control(&self, control: ControlElement) -> Result<(), Error>;
}

/// The feeding end of an input.
#[derive(Debug)]
pub struct TestInputSender<T> {
    pub(super) elements: Sender<TestInputElement<T>>,
}

impl<T> Clone for TestInputSender<T> {
    fn clone(&self) -> Self {
        Self { elements: self.elements.clone() }
    }
}

impl<T> TestInputSender<T> {
    pub(super) fn feed(&self, element: TestInputElement<T>) -> Result<(), Error> {
        self.elements.try_send(element).map_err(|_| Error::Stuck)
    }

    pub(super) fn is_same(&self, other: &Self) -> bool {
        self.elements.same_channel(&other.elements)
    }
}

impl<T: Send> AnyTestInputSender for TestInputSender<T> {
    fn control(&self, control: ControlElement) -> Result<(), Error> {
        self.feed(TestInputElement::Control(control))
    }
}

/// The records that a test feeds.
pub struct FromTest<T> {
    elements: Receiver<TestInputElement<T>>,
}

impl<T> FromTest<T> {
    /// Creates the pipe and its feeder.
    #[must_use]
    pub fn new() -> (Self, TestInputSender<T>) {
        let (feeder, elements) = bounded(INBOX_ELEMENTS);
        (Self { elements }, TestInputSender { elements: feeder })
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
        Ok(Box::new(TestInputTask { elements: self.elements.clone(), watermark, next, context: context.clone() }))
    }

    fn check_state(&self, _setup: &TaskSetup) -> Result<(), Failure> {
        Ok(())
    }

    fn place(self, placement: &mut OperatorPlacement<'_>) -> Self {
        placement.whole_vertex();
        self
    }
}

struct TestInputTask<T, N> {
    elements: Receiver<TestInputElement<T>>,
    /// The highest watermark that was fed.
    watermark: Timestamp,
    next: N,
    context: TaskContext,
}

impl<T, N: Push<T>> TestInputTask<T, N> {
    /// Waits for the next element. Returns `None` if mail arrives or an operator's wake-up is due first.
    fn take(&mut self) -> Result<Option<TestInputElement<T>>, TaskStopped> {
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

impl<T, N: Push<T>> Task for TestInputTask<T, N> {
    fn run(&mut self) -> Result<(), TaskStopped> {
        if self.watermark > Timestamp::MIN {
            self.next.control(ControlElement::Watermark(self.watermark))?;
        }
        loop {
            self.context.poll()?;
            let element = self.take()?;
            if let Some(now) = self.context.take_due() {
                self.next.control(ControlElement::ProcessingTime(now))?;
            }
            match element {
                Some(TestInputElement::Record(record, time)) => self.next.push(record, time)?,
                Some(TestInputElement::Control(control)) => {
                    self.next.control(control)?;
                    if let ControlElement::Watermark(time) = control {
                        self.watermark = self.watermark.max(time);
                    }
                    if let ControlElement::Barrier(checkpoint) = control {
                        self.context.keep_value(self.context.first_uid().state(SENT_WATERMARK), self.watermark);
                        self.context.barrier_passed(checkpoint);
                    }
                    if control == ControlElement::EndOfInput {
                        return Ok(());
                    }
                }
                None => {}
            }
        }
    }
}
