//! `discard`: a sink that counts and discards records.

use tidemill_dataflow::pipe::Pipe;
use tidemill_dataflow::sink::DiscardSink;

use super::{DataSink, DataStream};

impl<P: Pipe> DataStream<P> {
    /// Discards all records. Useful for benchmarks and for jobs that only update counters.
    ///
    /// ```
    /// # fn main() -> Result<(), tidemill::Error> {
    /// # let env = tidemill::Environment::from_args()?;
    /// env.from_collection(vec![1, 2]).discard();
    /// # env.execute("discard")?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn discard(self) -> DataSink {
        self.end_without_state("Sink: discard", Vec::new(), |_| DiscardSink)
    }
}
