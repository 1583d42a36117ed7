//! `print`: a sink that writes to standard output.

use std::fmt::Debug;

use tidemill_dataflow::pipe::Pipe;
use tidemill_dataflow::sink::PrintSink;

use super::{DataSink, DataStream};

impl<P: Pipe> DataStream<P> {
    /// Prints each record's `Debug` form on a line. With several subtasks, lines start with `i> `, where `i` is the
    /// one-based subtask number.
    ///
    /// On a cluster, the output goes to the executors' logs. In the embedded role, the program exits quietly when a
    /// reader such as `head` closes the pipe.
    ///
    /// ```
    /// # fn main() -> Result<(), tidemill::Error> {
    /// # let env = tidemill::Environment::from_args()?;
    /// env.from_collection(vec![1, 2]).print();
    /// # env.execute("print")?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn print(self) -> DataSink
    where
        P::Out: Debug,
    {
        self.end_without_state("Sink: print", Vec::new(), PrintSink::new)
    }
}
