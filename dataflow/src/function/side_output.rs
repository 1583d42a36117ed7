//! Side outputs: further streams that leave an operator, each with a type of its own.

use std::any::Any;
use std::marker::PhantomData;

use tidemill_model::execution::{Failure, FailureKind};

use crate::id::{OperatorIndex, OutputPort};
use crate::push::{Push, Stopped};
use crate::record::{Control, Data, Timestamp};
use crate::runtime::exchange::partition::PortPartitioner;
use crate::runtime::task::{SidePort, TaskContext, TaskSetup};

/// The name and record type of a side output.
#[derive(Debug)]
pub struct OutputTag<T> {
    name: String,
    records: PhantomData<fn() -> T>,
}

impl<T> OutputTag<T> {
    /// The tag of this name; within one operator a name has one type.
    #[must_use]
    pub fn new(name: impl Into<String>) -> Self {
        Self { name: name.into(), records: PhantomData }
    }

    /// Its name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }
}

impl<T> Clone for OutputTag<T> {
    fn clone(&self) -> Self {
        Self::new(self.name.clone())
    }
}

impl<T: Data> SidePort for PortPartitioner<T> {
    fn control(&mut self, control: Control) -> Result<(), Stopped> {
        Push::control(self, control)
    }

    fn flush(&mut self) -> Result<(), Stopped> {
        Push::flush(self)
    }

    fn as_any(&mut self) -> &mut dyn Any {
        self
    }
}

pub(crate) fn open_side_port<T: Data>(port: OutputPort, setup: &TaskSetup) -> Result<Box<dyn SidePort>, Failure> {
    Ok(Box::new(PortPartitioner::<T>::new(port, setup)?))
}

/// The side outputs of one operator that lead somewhere.
pub(crate) struct SideOutputs {
    ports: Vec<(String, Box<dyn SidePort>)>,
    operator: OperatorIndex,
    /// A record could not be sent: the operator stops when the user's function returns.
    stopped: Option<Stopped>,
    context: TaskContext,
}

impl SideOutputs {
    pub(crate) fn open(operator: OperatorIndex, setup: &TaskSetup) -> Result<Self, Failure> {
        let ports = setup.side_outputs(operator).map(|side| Ok((side.tag.clone(), (side.open)(side.port, setup)?)));
        let ports = ports.collect::<Result<_, Failure>>()?;
        Ok(Self { ports, operator, stopped: None, context: setup.context().clone() })
    }

    /// Sends a record to a side output; one that leads nowhere forgets it.
    pub(crate) fn emit<T: Data>(&mut self, tag: &OutputTag<T>, record: T, time: Timestamp) {
        if self.stopped.is_some() {
            // The cancellation was read: to wait for room again would be to wait for ever.
            return;
        }
        let Some((_, port)) = self.ports.iter_mut().find(|(name, _)| *name == tag.name) else { return };
        let sent = match port.as_any().downcast_mut::<PortPartitioner<T>>() {
            Some(port) => port.push(record, time),
            None => Err(self.mismatch(&tag.name, std::any::type_name::<T>())),
        };
        if let Err(stopped) = sent {
            self.stopped = Some(stopped);
        }
    }

    #[cold]
    fn mismatch(&self, tag: &str, given: &str) -> Stopped {
        let message = format!(
            "emit to side output {tag:?}: a record of type {given}, but side_output() was called with a tag of another type"
        );
        let operator = self.context.operator_name(self.operator);
        self.context.fail(self.context.failure(FailureKind::InvalidInput, Some(&operator), message))
    }

    /// Says whether everything could be sent.
    pub(crate) fn check(&mut self) -> Result<(), Stopped> {
        self.stopped.take().map_or(Ok(()), Err)
    }

    pub(crate) fn control(&mut self, control: Control) -> Result<(), Stopped> {
        self.ports.iter_mut().try_for_each(|(_, port)| port.control(control))
    }

    pub(crate) fn flush(&mut self) -> Result<(), Stopped> {
        self.ports.iter_mut().try_for_each(|(_, port)| port.flush())
    }
}
