//! A sink that prints each record on a line of the standard output.

use std::fmt::{Debug, Write as _};
use std::io::{self, Write as _};
use std::marker::PhantomData;

use tidemill_model::execution::{Failure, FailureKind};

use super::Sink;
use crate::id::OperatorIndex;
use crate::operator_name::OperatorName;
use crate::push::{Push, TaskStopped, blame_on};
use crate::record::{ControlElement, Data, Timestamp};
use crate::support::role::is_executor;
use crate::task::{TaskContext, TaskSetup};

/// Buffer size that triggers printing.
const TEXT_BYTES: usize = 32 * 1024;

/// The failure message when a reader, such as `head`, closes standard output. The user expects this failure.
pub const OUTPUT_CLOSED: &str = "cannot print to standard output: its reader has closed it";

/// Prints records in `Debug` form. With several subtasks, each line starts with `i> `, counting subtasks from 1.
pub struct PrintSink<T> {
    operator: OperatorIndex,
    records: PhantomData<fn(T)>,
}

impl<T> PrintSink<T> {
    /// Creates the sink for `operator`.
    #[must_use]
    pub fn new(operator: OperatorIndex) -> Self {
        Self { operator, records: PhantomData }
    }
}

impl<T> Clone for PrintSink<T> {
    fn clone(&self) -> Self {
        Self { operator: self.operator, records: PhantomData }
    }
}

/// Buffers and prints one subtask's lines.
pub struct PrintWriter {
    prefix: String,
    text: String,
    operator: OperatorName,
    context: TaskContext,
}

impl<T: Data + Debug> Sink<T> for PrintSink<T> {
    type Writer = PrintWriter;

    fn open(&self, setup: &TaskSetup) -> Result<PrintWriter, Failure> {
        let context = setup.context();
        let several = context.parallelism() > 1;
        let prefix = if several { format!("{}> ", context.subtask().0 + 1) } else { String::new() };
        let operator = context.operator_name(self.operator);
        Ok(PrintWriter { prefix, text: String::new(), operator, context: context.clone() })
    }
}

impl PrintWriter {
    fn print(&mut self) -> Result<(), TaskStopped> {
        let mut output = std::io::stdout().lock();
        let printed = output.write_all(self.text.as_bytes()).and_then(|()| output.flush());
        self.text.clear();
        printed.map_err(|error| {
            let (kind, message) = failure(&error, is_executor());
            self.context.fail(self.context.failure(kind, Some(&self.operator), message))
        })
    }
}

/// Classifies a print error. A restart cannot reopen the program's own standard output. An executor's output goes to
/// its task manager, so there a restart can help.
fn failure(error: &io::Error, is_executor: bool) -> (FailureKind, String) {
    if is_executor {
        return (FailureKind::Io, format!("cannot print to standard output: {error}"));
    }
    let is_closed = error.kind() == io::ErrorKind::BrokenPipe;
    let message =
        if is_closed { OUTPUT_CLOSED.to_owned() } else { format!("cannot print to standard output: {error}") };
    (FailureKind::InvalidInput, message)
}

impl<T: Data + Debug> Push<T> for PrintWriter {
    fn push(&mut self, record: T, _time: Timestamp) -> Result<(), TaskStopped> {
        let text = &mut self.text;
        let prefix = &self.prefix;
        // Only the record's `Debug` implementation can fail here. Its partial output is retained.
        let _ = blame_on(&self.operator, &record, || writeln!(text, "{prefix}{record:?}"));
        self.context.count_out(1);
        if self.text.len() >= TEXT_BYTES { self.print() } else { Ok(()) }
    }

    fn control(&mut self, _control: ControlElement) -> Result<(), TaskStopped> {
        self.print()
    }

    fn flush(&mut self) -> Result<(), TaskStopped> {
        self.print()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_print_is_not_retried() {
        let told = |kind: io::ErrorKind, is_executor| failure(&kind.into(), is_executor);
        assert_eq!(told(io::ErrorKind::BrokenPipe, false), (FailureKind::InvalidInput, OUTPUT_CLOSED.to_owned()));
        let (kind, message) = told(io::ErrorKind::StorageFull, false);
        assert_eq!(kind, FailureKind::InvalidInput);
        assert!(message.starts_with("cannot print to standard output: no storage space"), "{message}");
        assert_eq!(told(io::ErrorKind::BrokenPipe, true).0, FailureKind::Io);
    }
}
