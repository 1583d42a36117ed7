//! `sort_by_time`: each key's records in the order of their event times.

use tidemill_dataflow::function::EventTimeSorter;
use tidemill_dataflow::key_selector::KeySelector;
use tidemill_dataflow::operator::{KeyedProcess, SortedProcess};

use super::{DataStream, KeyedStream, keyed_types};
use crate::{KeyedProcessFunction, OutputTag, Pipe};

/// A keyed stream whose records wait for the watermark, and then follow in the order of their event times.
///
/// Records of equal times stay in the order of their arrival. Late records are dropped, and counted in
/// `late-records-dropped`.
#[must_use = "a sorted stream does nothing until it is processed"]
pub struct SortedStream<P, S>(KeyedStream<P, S>);

impl<P: Pipe, S: KeySelector<P::Out>> KeyedStream<P, S> {
    /// Orders each key's records by event time.
    ///
    /// ```
    /// # fn main() -> Result<(), tidemill::Error> {
    /// # let env = tidemill::Environment::with_arguments(["-p", "1"])?;
    /// let times = tidemill::WatermarkStrategy::monotonous(|time: &i64| *time);
    /// let times = env.from_collection(vec![3, 1, 2]).assign_timestamps_and_watermarks(times);
    /// let times = times.key_by(|_| ()).sort_by_time().stream().collect();
    /// assert_eq!(env.execute("sort")?.collected(&times)?, [1, 2, 3]);
    /// # Ok(())
    /// # }
    /// ```
    pub fn sort_by_time(self) -> SortedStream<P, S> {
        SortedStream(self)
    }
}

impl<P: Pipe, S: KeySelector<P::Out>> SortedStream<P, S> {
    fn sort(self, late: Option<OutputTag<P::Out>>) -> DataStream<KeyedProcess<P::Out, S, EventTimeSorter<P::Out>>> {
        self.0.process_as("Sort", EventTimeSorter::new(late)).requiring_time()
    }

    /// Returns the sorted records.
    pub fn stream(self) -> DataStream<impl Pipe<Out = P::Out> + use<P, S>> {
        self.sort(None)
    }

    /// Returns the sorted records, and sends late records to a side output of that stream.
    pub fn stream_with_late_output(self, tag: &OutputTag<P::Out>) -> DataStream<impl Pipe<Out = P::Out> + use<P, S>> {
        self.sort(Some(tag.clone()))
    }

    /// Applies a function that gets records and event timers in the order of their times. A record precedes a timer of
    /// the same time.
    pub fn process<F>(self, function: F) -> DataStream<impl Pipe<Out = F::Out> + use<P, S, F>>
    where
        F: KeyedProcessFunction<S::Key, P::Out>,
    {
        let (selector, types) = (self.0.selector.clone(), keyed_types::<S::Key, P::Out, F::Out>());
        let pipe = |sort, operator| SortedProcess::new(sort, KeyedProcess::new(selector, function, operator));
        let stream = self.sort(None).inserted("Sort").then("Keyed Process", types, pipe);
        stream.environment.build(|builder| {
            builder.set_stateless(stream.operator, false);
            builder.mark_needs_time(stream.operator);
            builder.mark_has_side_outputs(stream.operator);
        });
        stream
    }
}
