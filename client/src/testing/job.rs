//! A job with any number of inputs and outputs, under a test's control.

use std::sync::Arc;

use tidemill_dataflow::flow::FlowBuilder;
use tidemill_dataflow::harness::{Bench, Error as HarnessError, Feeder, FromTest, Harness};
use tidemill_dataflow::record::Control;
use tidemill_dataflow::runtime::counter::Counters;

use super::TestOutput;
use crate::stream::{DataStream, StreamEnd};
use crate::{Data, Environment, Error, Pipe, RuntimeMode, savepoint, submission};

/// A stream of what a test feeds.
///
/// ```
/// use tidemill::testing::{TestHarness, TestStream};
/// use tidemill::{DataStream, Pipe};
///
/// fn doubled(numbers: TestStream<u64>) -> DataStream<impl Pipe<Out = u64>> {
///     numbers.map(|number| 2 * number)
/// }
///
/// # fn main() -> Result<(), tidemill::Error> {
/// let mut harness = TestHarness::new(doubled)?;
/// harness.push(4, None)?;
/// assert_eq!(harness.records(), [8]);
/// # Ok(())
/// # }
/// ```
pub type TestStream<T> = DataStream<FromTest<T>>;

/// Feeds one input of a [`TestJob`].
///
/// ```
/// # fn main() -> Result<(), tidemill::Error> {
/// let mut job = tidemill::testing::TestJob::new()?;
/// let (numbers, stream) = job.input::<u64>();
/// let output = job.output(stream);
/// job.push(&numbers, 7, None)?;
/// assert_eq!(output.records(), [7]);
/// # Ok(())
/// # }
/// ```
pub struct TestInput<T> {
    feeder: Feeder<T>,
}

/// What a job under test is: described, or at work.
enum Stage {
    Described(Bench),
    Running(Box<Harness>),
}

/// A job with any number of inputs and outputs, under a test's control.
///
/// It is described first: inputs, operators, outputs. The first call that feeds it starts it.
///
/// ```
/// # fn main() -> Result<(), tidemill::Error> {
/// use tidemill::testing::TestJob;
///
/// let mut job = TestJob::new()?;
/// let (numbers, number_stream) = job.input::<u64>();
/// let (words, word_stream) = job.input::<String>();
/// let both = number_stream.connect(word_stream).map(|number| number.to_string(), |word| word);
/// let both = job.output(both);
/// job.push(&numbers, 1, 10)?;
/// job.push(&words, "one".to_owned(), 10)?;
/// assert_eq!(both.records(), ["1", "one"]);
/// job.watermark(&numbers, 10)?;
/// assert!(both.watermarks().is_empty());
/// job.watermark(&words, 5)?;
/// assert_eq!(both.watermarks(), [5]);
/// # Ok(())
/// # }
/// ```
pub struct TestJob {
    pub(super) environment: Environment,
    mode: RuntimeMode,
    stage: Stage,
}

impl TestJob {
    /// A job without operators yet.
    ///
    /// ```
    /// # fn main() -> Result<(), tidemill::Error> {
    /// let job = tidemill::testing::TestJob::new()?;
    /// # let _ = job;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`Environment::with_arguments`]'s.
    pub fn new() -> Result<Self, Error> {
        Self::with_arguments([] as [&str; 0])
    }

    /// The same with the arguments of a program: its parallelism, which is 1 otherwise, and options.
    ///
    /// With `execution.checkpointing.*` a savepoint can be made of the job, and with `execution.state-recovery.*` it starts
    /// from one. So a test tells whether the next version of a program goes on with the state of this one:
    ///
    /// ```
    /// # fn main() -> Result<(), tidemill::Error> {
    /// use tidemill::testing::TestJob;
    ///
    /// # let folder = tempfile::tempdir().unwrap();
    /// # let folder = folder.path().display();
    /// let checkpoints = format!("execution.checkpointing.dir={folder}/checkpoints");
    /// let mut job = TestJob::with_arguments(["-D", &checkpoints, "-D", "execution.checkpointing.interval=1 min"])?;
    /// let (numbers, stream) = job.input::<u64>();
    /// let sums = job.output(stream.key_by(|_| ()).sum(|number| number).uid("sum"));
    /// job.push(&numbers, 40, None)?;
    /// job.save(&format!("{folder}/savepoint"))?;
    ///
    /// let savepoint = format!("execution.state-recovery.path={folder}/savepoint");
    /// let mut next = TestJob::with_arguments(["-D", &savepoint])?;
    /// let (numbers, stream) = next.input::<u64>();
    /// let again = next.output(stream.key_by(|_| ()).reduce(|sum, number| *sum += number).uid("sum"));
    /// next.push(&numbers, 2, None)?;
    /// assert_eq!(again.records(), [42]);
    /// # assert_eq!(sums.records(), [40]);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`Environment::with_arguments`]'s.
    pub fn with_arguments<A: Into<String>>(arguments: impl IntoIterator<Item = A>) -> Result<Self, Error> {
        let one = ["-p", "1"].map(str::to_owned);
        let environment = Environment::with_arguments(one.into_iter().chain(arguments.into_iter().map(Into::into)))?;
        Ok(Self { environment, mode: RuntimeMode::Streaming, stage: Stage::Described(Bench::default()) })
    }

    /// Sets whether aggregates give final results once (batch) or running updates (streaming, as they do by default).
    ///
    /// ```
    /// # fn main() -> Result<(), tidemill::Error> {
    /// let mut job = tidemill::testing::TestJob::new()?.with_runtime_mode(tidemill::RuntimeMode::Batch);
    /// let (numbers, stream) = job.input::<u64>();
    /// let counts = job.output(stream.key_by(|_| ()).count());
    /// job.push(&numbers, 1, None)?;
    /// job.push(&numbers, 2, None)?;
    /// assert_eq!(counts.records(), []);
    /// job.end_input(&numbers)?;
    /// assert_eq!(counts.records(), [((), 2)]);
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn with_runtime_mode(self, mode: RuntimeMode) -> Self {
        Self { mode, ..self }
    }

    fn bench(&mut self) -> &mut Bench {
        match &mut self.stage {
            Stage::Described(bench) => bench,
            Stage::Running(_) => panic!("describe the whole job before the first call that feeds it"),
        }
    }

    /// A further input, and the stream of what it is fed.
    ///
    /// ```
    /// # fn main() -> Result<(), tidemill::Error> {
    /// # let mut job = tidemill::testing::TestJob::new()?;
    /// let (left, left_stream) = job.input::<u64>();
    /// let (right, right_stream) = job.input::<u64>();
    /// let both = job.output(left_stream.union(right_stream));
    /// job.push(&right, 2, None)?;
    /// job.push(&left, 1, None)?;
    /// assert_eq!(both.records(), [2, 1]);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Panics
    /// The job was fed already.
    pub fn input<T: Data>(&mut self) -> (TestInput<T>, TestStream<T>) {
        let (pipe, feeder) = self.bench().input();
        (TestInput { feeder }, self.environment.fed_stream(pipe))
    }

    /// Ends a stream in an output that shows what comes.
    ///
    /// ```
    /// # fn main() -> Result<(), tidemill::Error> {
    /// # let mut job = tidemill::testing::TestJob::new()?;
    /// let (numbers, stream) = job.input::<u64>();
    /// let output = job.output(stream.map(|number| number * number));
    /// job.push(&numbers, 3, None)?;
    /// assert_eq!(output.records(), [9]);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Panics
    /// The job was fed already.
    pub fn output<P: Pipe>(&mut self, stream: DataStream<P>) -> TestOutput<P::Out> {
        self.end(stream).1
    }

    pub(super) fn end<P: Pipe>(&mut self, stream: DataStream<P>) -> (StreamEnd, TestOutput<P::Out>) {
        let (sink, observations) = self.bench().output(stream.end_parallelism());
        (stream.observe(sink), TestOutput { observations })
    }

    fn running(&mut self) -> Result<&mut Harness, Error> {
        if let Stage::Described(bench) = &mut self.stage {
            let builder = FlowBuilder::new(Counters::default());
            let builder = self.environment.build(|described| std::mem::replace(described, builder));
            let flow = self.environment.with_key_groups(builder.build(self.mode)?)?;
            let flow = flow.ignoring_watermarks(self.environment.ignores_watermarks());
            let flow = Arc::new(flow);
            let settings = self.environment.settings();
            savepoint::check_apart(settings, &flow).map_err(submission::Error::Savepoint)?;
            self.stage = Stage::Running(Box::new(Harness::start(flow, std::mem::take(bench), settings)));
        }
        match &mut self.stage {
            Stage::Running(harness) => Ok(harness),
            Stage::Described(_) => unreachable!("it was started above"),
        }
    }

    fn run(&mut self, step: impl FnOnce(&mut Harness) -> Result<(), HarnessError>) -> Result<(), Error> {
        let harness = self.running()?;
        step(harness).map_err(|error| match error {
            HarnessError::Failed(failure) => Error::JobFailed { job: harness.job(), failure },
            HarnessError::Ended | HarnessError::Foreign | HarnessError::Saving(_) | HarnessError::Stuck => {
                Error::Test(error)
            }
        })
    }

    /// Feeds a record, with its event time if it has one.
    ///
    /// ```
    /// # fn main() -> Result<(), tidemill::Error> {
    /// # let mut job = tidemill::testing::TestJob::new()?;
    /// # let (numbers, stream) = job.input::<u64>();
    /// # let output = job.output(stream);
    /// job.push(&numbers, 1, 1_000)?;
    /// job.push(&numbers, 2, None)?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// The flow is not valid, the job has failed, or this input was ended.
    pub fn push<T: Data>(
        &mut self,
        input: &TestInput<T>,
        record: T,
        time: impl Into<Option<i64>>,
    ) -> Result<(), Error> {
        self.run(|harness| harness.push(&input.feeder, record, time.into()))
    }

    /// Feeds a watermark: no record with a time up to this one will come.
    ///
    /// ```
    /// # fn main() -> Result<(), tidemill::Error> {
    /// # let mut job = tidemill::testing::TestJob::new()?;
    /// # let (numbers, stream) = job.input::<u64>();
    /// # let output = job.output(stream);
    /// job.watermark(&numbers, 1_000)?;
    /// # assert_eq!(output.watermarks(), [1_000]);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`push`](Self::push)'s.
    pub fn watermark<T: Data>(&mut self, input: &TestInput<T>, time: i64) -> Result<(), Error> {
        self.run(|harness| harness.control(&input.feeder, Control::Watermark(time)))
    }

    /// Says that nothing comes for an unknown time, so that others need not wait for this input's watermarks.
    ///
    /// ```
    /// # fn main() -> Result<(), tidemill::Error> {
    /// # let mut job = tidemill::testing::TestJob::new()?;
    /// # let (numbers, stream) = job.input::<u64>();
    /// # let output = job.output(stream);
    /// job.idle(&numbers)?;
    /// assert_eq!(output.events(), [tidemill::testing::TestEvent::Idle]);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`push`](Self::push)'s.
    pub fn idle<T: Data>(&mut self, input: &TestInput<T>) -> Result<(), Error> {
        self.run(|harness| harness.control(&input.feeder, Control::Idle))
    }

    /// Takes [`idle`](Self::idle) back.
    ///
    /// ```
    /// # fn main() -> Result<(), tidemill::Error> {
    /// # let mut job = tidemill::testing::TestJob::new()?;
    /// # let (numbers, stream) = job.input::<u64>();
    /// # let output = job.output(stream);
    /// job.idle(&numbers)?;
    /// job.active(&numbers)?;
    /// # assert_eq!(output.events().len(), 2);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`push`](Self::push)'s.
    pub fn active<T: Data>(&mut self, input: &TestInput<T>) -> Result<(), Error> {
        self.run(|harness| harness.control(&input.feeder, Control::Active))
    }

    /// Ends an input as a bounded source does: with the last of all watermarks, and the end.
    ///
    /// ```
    /// # fn main() -> Result<(), tidemill::Error> {
    /// # let mut job = tidemill::testing::TestJob::new()?;
    /// # let (numbers, stream) = job.input::<u64>();
    /// # let output = job.output(stream);
    /// use tidemill::testing::TestEvent;
    ///
    /// job.end_input(&numbers)?;
    /// assert_eq!(output.events(), [TestEvent::Watermark(i64::MAX), TestEvent::EndOfInput]);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`push`](Self::push)'s.
    pub fn end_input<T: Data>(&mut self, input: &TestInput<T>) -> Result<(), Error> {
        self.run(|harness| harness.control(&input.feeder, Control::EndOfInput))
    }

    /// Sets the clock that processing time is taken from, in milliseconds; what is due happens before it returns.
    ///
    /// ```
    /// # fn main() -> Result<(), tidemill::Error> {
    /// # let mut job = tidemill::testing::TestJob::new()?;
    /// # let (numbers, stream) = job.input::<u64>();
    /// # let output = job.output(stream);
    /// job.set_processing_time(60_000)?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`push`](Self::push)'s.
    pub fn set_processing_time(&mut self, time: i64) -> Result<(), Error> {
        self.run(|harness| harness.set_processing_time(time))
    }

    /// Makes a savepoint of the job in a folder that holds none: see [`with_arguments`](Self::with_arguments).
    ///
    /// ```
    /// # fn main() -> Result<(), tidemill::Error> {
    /// # let mut job = tidemill::testing::TestJob::new()?;
    /// # let (numbers, stream) = job.input::<u64>();
    /// # let output = job.output(stream);
    /// let refused = job.save("savepoint").unwrap_err();
    /// assert!(refused.to_string().contains("it takes no checkpoints"));
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`push`](Self::push)'s, or the folder cannot be written.
    pub fn save(&mut self, folder: &str) -> Result<(), Error> {
        self.run(|harness| harness.save(folder))
    }
}
