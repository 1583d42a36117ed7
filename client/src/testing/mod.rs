//! Harnesses for unit tests of operators and pipelines. A test feeds individual elements, sets the clock and inspects
//! all output in order.
//!
//! The harnesses run the real operators, tasks and exchanges, without a cluster. Each call returns after all its
//! effects are complete, so tests need not sleep or poll.
//!
//! ```
//! use tidemill::testing::{TestEvent, TestHarness, TestStream};
//!
//! # fn main() -> Result<(), tidemill::Error> {
//! let mut harness = TestHarness::new(|words: TestStream<String>| {
//!     words.map(|word| (word, 1u64)).key_by(|pair| pair.0.clone()).sum(|pair| &mut pair.1)
//! })?;
//! harness.push("tide".to_owned(), 10)?;
//! harness.push("mill".to_owned(), 20)?;
//! harness.push("tide".to_owned(), 30)?;
//! assert_eq!(harness.records(), [("tide".to_owned(), 1), ("mill".to_owned(), 1), ("tide".to_owned(), 2)]);
//! harness.watermark(30)?;
//! assert_eq!(harness.take_events().last(), Some(&TestEvent::Watermark(30)));
//! # Ok(())
//! # }
//! ```
//!
//! [`TestHarness`] has one input, one output and the side outputs of its last operator. [`TestJob`] has any number of
//! inputs and outputs. By default, the job runs in streaming mode with parallelism 1. Processing time starts at 0. The
//! job must not contain unbounded sources other than the test inputs.

mod harness;
mod job;
mod output;

pub use harness::TestHarness;
pub use job::{TestInput, TestJob, TestStream};
pub use output::TestOutput;
pub use tidemill_dataflow::harness::TestEvent;
