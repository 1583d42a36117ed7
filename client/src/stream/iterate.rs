//! `from_iter` and `from_stream`: sources from Rust's iterators and asynchronous streams.

use std::pin::{Pin, pin};
use std::time::Duration;

use futures::future::{Either, select};
use futures::{Stream, StreamExt};
use tidemill_dataflow::source::{FromSplits, NoTimes};
use tidemill_model::facts::Endpoint;
use tokio::runtime::Runtime;

use super::DataStream;
use crate::{
    Boundedness, Data, Discovery, Environment, Reading, Source, SourceOutput, SplitEnumerator, SplitReader,
    SplitStatus, UserError, permanent,
};

/// Most records per read.
const RECORDS_MAX: usize = 1024;

/// Longest time for which one read awaits an asynchronous stream, and the pause afterwards.
const AWAIT: (Duration, Duration) = (Duration::from_millis(5), Duration::from_millis(1));

/// Hands out the only split, which is the number of records that were read.
pub struct SingleSplitEnumerator {
    is_found: bool,
}

impl SplitEnumerator for SingleSplitEnumerator {
    type Split = u64;
    type State = bool;

    fn state(&self) -> bool {
        self.is_found
    }

    fn discover(&mut self) -> Result<Discovery<u64>, UserError> {
        Ok(if std::mem::replace(&mut self.is_found, true) { Discovery::Done } else { Discovery::Splits(vec![0]) })
    }
}

/// The source of [`Environment::from_iter`].
#[derive(Clone)]
pub struct IterSource<F>(F);

/// Reads an iterator, after passing the records of earlier attempts.
pub struct IterReader<I> {
    records: I,
    passed: u64,
    emitted: u64,
}

impl<I: IntoIterator<Item: Data> + 'static, F: Fn() -> I + Clone + Send + Sync + 'static> Source for IterSource<F> {
    type Out = I::Item;
    type Split = u64;
    type Enumerator = SingleSplitEnumerator;
    type Reader = IterReader<I::IntoIter>;

    fn boundedness(&self) -> Boundedness {
        Boundedness::Bounded
    }

    fn enumerator(&self, _readers: u32, restored: Option<bool>) -> Result<SingleSplitEnumerator, UserError> {
        Ok(SingleSplitEnumerator { is_found: restored.unwrap_or(false) })
    }

    fn reader(&self, emitted: u64) -> Result<Self::Reader, UserError> {
        Ok(IterReader { records: (self.0)().into_iter(), passed: 0, emitted })
    }
}

impl<I: Iterator> SplitReader for IterReader<I> {
    type Out = I::Item;
    type Split = u64;

    fn read<O: SourceOutput<I::Item>>(&mut self, out: &mut O) -> Result<Reading, UserError> {
        // `nth` is quick for ranges and lists, and a step of this size lets other iterators be cancelled.
        if let Some(last) = (self.emitted - self.passed).min(1 << 20).checked_sub(1) {
            self.passed += last + 1;
            let missing = || {
                permanent(format!(
                    "cannot resume the iterator: the first {} records were read, but fewer exist now; return the same \
                     records",
                    self.emitted
                ))
            };
            return self.records.nth(usize::try_from(last)?).map(|_| Reading::More).ok_or_else(missing);
        }
        for _ in 0..RECORDS_MAX {
            let Some(record) = self.records.next() else { return Ok(Reading::Ended) };
            out.emit(record);
            (self.passed, self.emitted) = (self.passed + 1, self.emitted + 1);
            if out.is_interrupted() {
                break;
            }
        }
        Ok(Reading::More)
    }

    fn split(&self) -> u64 {
        self.emitted
    }

    fn status(&self) -> SplitStatus {
        SplitStatus::Behind
    }
}

/// The source of [`Environment::from_stream_at`].
#[derive(Clone)]
pub struct StreamSource<F>(F);

/// Polls a stream only during a read, so that a stop loses no record that was taken.
pub struct AsyncStreamReader<S> {
    /// `None` only during the drop.
    running: Option<(Pin<Box<S>>, Runtime)>,
    emitted: u64,
}

impl<S: Stream<Item: Data> + 'static, F: Fn(u64) -> S + Clone + Send + Sync + 'static> Source for StreamSource<F> {
    type Out = S::Item;
    type Split = u64;
    type Enumerator = SingleSplitEnumerator;
    type Reader = AsyncStreamReader<S>;

    fn boundedness(&self) -> Boundedness {
        Boundedness::Unbounded
    }

    fn enumerator(&self, _readers: u32, restored: Option<bool>) -> Result<SingleSplitEnumerator, UserError> {
        Ok(SingleSplitEnumerator { is_found: restored.unwrap_or(false) })
    }

    fn reader(&self, emitted: u64) -> Result<Self::Reader, UserError> {
        // The worker keeps the stream's connections and tasks alive between reads.
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        let runtime = builder.worker_threads(1).thread_name("tidemill-stream").enable_all().build()?;
        let stream = runtime.block_on(async { Box::pin((self.0)(emitted)) });
        Ok(AsyncStreamReader { running: Some((stream, runtime)), emitted })
    }
}

impl<S: Stream> SplitReader for AsyncStreamReader<S> {
    type Out = S::Item;
    type Split = u64;

    fn read<O: SourceOutput<S::Item>>(&mut self, out: &mut O) -> Result<Reading, UserError> {
        let Some((stream, runtime)) = &mut self.running else { return Ok(Reading::Ended) };
        let mut limit = pin!(async { tokio::time::sleep(AWAIT.0).await });
        for _ in 0..RECORDS_MAX {
            // Operators run outside the runtime, because they may block on another.
            match runtime.block_on(select(stream.next(), limit.as_mut())) {
                Either::Left((Some(record), _)) => out.emit(record),
                Either::Left((None, _)) => return Ok(Reading::Ended),
                Either::Right(_) => return Ok(Reading::Wait(AWAIT.1)),
            }
            self.emitted += 1;
            if out.is_interrupted() {
                break;
            }
        }
        Ok(Reading::More)
    }

    fn split(&self) -> u64 {
        self.emitted
    }
}

impl<S> Drop for AsyncStreamReader<S> {
    fn drop(&mut self) {
        if let Some((stream, runtime)) = self.running.take() {
            runtime.block_on(async { drop(stream) });
            // A blocking task, such as a read of standard input, may never return.
            runtime.shutdown_background();
        }
    }
}

impl Environment {
    /// Creates a stream from an iterator, in one subtask.
    ///
    /// After a restore, `make` is called again and the records that were read are skipped. It must therefore return the
    /// same records each time, and must not block. The source counts as bounded; an endless one needs streaming mode.
    ///
    /// ```
    /// # fn main() -> Result<(), tidemill::Error> {
    /// # let env = tidemill::Environment::with_arguments(["-p", "1"])?;
    /// let squares = env.from_iter(|| (1..4).map(|number| number * number)).collect();
    /// assert_eq!(env.execute("squares")?.collected(&squares)?, [1, 4, 9]);
    /// # Ok(())
    /// # }
    /// ```
    pub fn from_iter<I, F>(&self, make: F) -> DataStream<FromSplits<IterSource<F>, NoTimes>>
    where
        I: IntoIterator<Item: Data> + 'static,
        F: Fn() -> I + Clone + Send + Sync + 'static,
    {
        self.split_source("Source: iterator", vec![Endpoint::UnprovenSource.note()], IterSource(make), NoTimes)
            .set_parallelism(1)
    }

    /// Creates an unbounded stream from an asynchronous stream, in one subtask. `make` runs within a Tokio runtime.
    ///
    /// Like a socket, the source cannot replay. A stop or drain emits every record that the stream has yielded. After a
    /// failure, `make` is called again and the records since the last checkpoint are lost; see
    /// [`from_stream_at`](Self::from_stream_at).
    ///
    /// ```
    /// # fn main() -> Result<(), tidemill::Error> {
    /// # let env = tidemill::Environment::with_arguments(["-p", "1"])?;
    /// let prices = env.from_stream(|| futures::stream::iter([5, 7])).collect();
    /// assert_eq!(env.execute("prices")?.collected(&prices)?, [5, 7]);
    /// # Ok(())
    /// # }
    /// ```
    pub fn from_stream<S, F>(
        &self,
        make: F,
    ) -> DataStream<FromSplits<StreamSource<impl Fn(u64) -> S + Clone + Send + Sync + use<S, F>>, NoTimes>>
    where
        S: Stream<Item: Data> + 'static,
        F: Fn() -> S + Clone + Send + Sync + 'static,
    {
        self.from_stream_at(move |_| make())
    }

    /// Like [`from_stream`](Self::from_stream), for a stream that can replay. `make` gets the number of records before
    /// the restored checkpoint, and must return the records after them.
    ///
    /// ```
    /// # fn main() -> Result<(), tidemill::Error> {
    /// # let env = tidemill::Environment::with_arguments(["-p", "1"])?;
    /// let numbers = env.from_stream_at(|read| futures::stream::iter(read..3)).collect();
    /// assert_eq!(env.execute("numbers")?.collected(&numbers)?, [0, 1, 2]);
    /// # Ok(())
    /// # }
    /// ```
    pub fn from_stream_at<S, F>(&self, make: F) -> DataStream<FromSplits<StreamSource<F>, NoTimes>>
    where
        S: Stream<Item: Data> + 'static,
        F: Fn(u64) -> S + Clone + Send + Sync + 'static,
    {
        self.split_source("Source: stream", vec![Endpoint::UnprovenSource.note()], StreamSource(make), NoTimes)
            .set_parallelism(1)
    }
}
