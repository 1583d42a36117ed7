//! Per-split timestamp assignment and watermark generation for sources.

use crate::engine::watermark_clock::WatermarkTiming;
use crate::function::WatermarkGenerator;
use crate::record::Timestamp;
use crate::support::future_limit::FutureLimit;

/// Assigns event times to each split's records.
pub trait SplitTimeAssigner<T>: Clone + Send + Sync + 'static {
    /// The state for one split.
    type Split: SplitEventTimeTracker<T> + 'static;

    /// Whether timestamps are assigned. If not, the source sends no watermarks.
    const ASSIGNS: bool;

    /// Creates the state for a new split, given the job's highest parallelism.
    fn begin(&self, parallelism: u32, future: FutureLimit) -> Self::Split;

    /// Returns the watermark interval and idle timeout.
    fn clock(&self) -> WatermarkTiming;

    /// Returns whether the program has declared that the splits are in event-time order.
    fn has_splits_in_order(&self) -> bool {
        false
    }
}

/// Tracks one split's event time.
pub trait SplitEventTimeTracker<T> {
    /// Whether the time is the one that the source emitted.
    const FROM_SOURCE: bool = false;

    /// Returns the event time for a record emitted with `time`, and any watermark to send immediately.
    fn on_record(&mut self, record: &T, time: Timestamp) -> (Timestamp, Option<Timestamp>);

    /// Returns the periodic watermark, if any.
    fn on_interval(&mut self) -> Option<Timestamp>;
}

/// Leaves each record's emitted timestamp unchanged.
#[derive(Debug, Clone, Copy, Default)]
pub struct NoTimes;

impl<T> SplitTimeAssigner<T> for NoTimes {
    type Split = Self;

    const ASSIGNS: bool = false;

    fn begin(&self, _parallelism: u32, _future: FutureLimit) -> Self {
        Self
    }

    fn clock(&self) -> WatermarkTiming {
        WatermarkTiming::default()
    }
}

impl<T> SplitEventTimeTracker<T> for NoTimes {
    #[inline(always)]
    fn on_record(&mut self, _record: &T, time: Timestamp) -> (Timestamp, Option<Timestamp>) {
        (time, None)
    }

    fn on_interval(&mut self) -> Option<Timestamp> {
        None
    }
}

/// Chooses a record's event time at its source: a closure over the record, or [`SourceTime`].
pub trait AssignTime<T> {
    /// Whether the time is the one that the source emitted.
    const FROM_SOURCE: bool = false;

    /// Returns the event time of a record that the source emitted with the time `emitted`.
    fn time(&mut self, record: &T, emitted: Timestamp) -> Timestamp;
}

impl<T, F: FnMut(&T) -> Timestamp> AssignTime<T> for F {
    #[inline(always)]
    fn time(&mut self, record: &T, _emitted: Timestamp) -> Timestamp {
        self(record)
    }
}

/// Retains the time that the source gave to a record.
#[derive(Debug, Clone, Copy)]
pub struct SourceTime;

impl<T> AssignTime<T> for SourceTime {
    const FROM_SOURCE: bool = true;

    #[inline(always)]
    fn time(&mut self, _record: &T, emitted: Timestamp) -> Timestamp {
        emitted
    }
}

/// A timestamp assigner and a watermark generator, cloned for each split.
#[derive(Debug, Clone)]
pub struct WithTimes<F, G> {
    assigner: F,
    generator: G,
    clock: WatermarkTiming,
    splits_in_order: bool,
    future: FutureLimit,
}

impl<F, G> WithTimes<F, G> {
    /// Creates the strategy. A split that exceeds `clock`'s idle timeout does not hold back the watermark.
    pub fn new(assigner: F, generator: G, clock: WatermarkTiming) -> Self {
        Self { assigner, generator, clock, splits_in_order: false, future: FutureLimit::NONE }
    }

    /// Sets whether the splits are in event-time order, so that pending splits do not hold back the watermark.
    #[must_use]
    pub fn with_splits_in_order(self, splits_in_order: bool) -> Self {
        Self { splits_in_order, ..self }
    }
}

impl<T, F, G> SplitTimeAssigner<T> for WithTimes<F, G>
where
    F: AssignTime<T> + Clone + Send + Sync + 'static,
    G: WatermarkGenerator<T>,
{
    type Split = Self;

    const ASSIGNS: bool = true;

    fn begin(&self, parallelism: u32, future: FutureLimit) -> Self {
        let mut split = Self { future, ..self.clone() };
        if let Some(records) = self.clock.early_after(parallelism) {
            split.generator.allow_early(records);
        }
        split
    }

    fn clock(&self) -> WatermarkTiming {
        self.clock
    }

    fn has_splits_in_order(&self) -> bool {
        self.splits_in_order
    }
}

impl<T, F: AssignTime<T>, G: WatermarkGenerator<T>> SplitEventTimeTracker<T> for WithTimes<F, G> {
    const FROM_SOURCE: bool = F::FROM_SOURCE;

    #[inline(always)]
    fn on_record(&mut self, record: &T, time: Timestamp) -> (Timestamp, Option<Timestamp>) {
        let time = self.assigner.time(record, time);
        (time, if self.future.allows(time) { self.generator.on_record(record, time) } else { None })
    }

    fn on_interval(&mut self) -> Option<Timestamp> {
        self.generator.on_interval()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicI64, Ordering};
    use std::time::Duration;

    use super::*;
    use crate::function::BoundedOutOfOrderness;
    use crate::support::clock::ProcessingClock;
    use crate::support::counter::Counters;

    #[test]
    fn a_time_in_the_future_waits_for_the_clock() {
        let now = Arc::new(AtomicI64::new(1_000));
        let clock = ProcessingClock::Manual(Arc::clone(&now));
        let limit = FutureLimit::new(Duration::from_secs(1), clock, &Counters::default());
        let generator = BoundedOutOfOrderness::new(Duration::ZERO);
        let mut split = WithTimes::new(|time: &Timestamp| *time, generator, WatermarkTiming::default()).begin(1, limit);
        let mut watermark_after = |time| {
            assert_eq!(split.on_record(&time, 0).0, time);
            SplitEventTimeTracker::<Timestamp>::on_interval(&mut split)
        };
        assert_eq!([2_000, 2_001, 9_000].map(&mut watermark_after), [Some(1_999); 3]);
        now.store(8_000, Ordering::Relaxed);
        assert_eq!(watermark_after(9_000), Some(8_999));
    }

    #[test]
    fn record_count_watermarks_get_rarer_as_parallelism_grows() {
        let generator = BoundedOutOfOrderness::new(Duration::ZERO);
        let times = WithTimes::new(
            |time: &Timestamp| *time,
            generator,
            WatermarkTiming { allows_early: true, ..WatermarkTiming::default() },
        );
        for (parallelism, expected) in [(1, 8), (2, 8), (4, 2), (u32::MAX, 0)] {
            let mut split = times.begin(parallelism, FutureLimit::NONE);
            assert_eq!((0..64_000).filter_map(|time| split.on_record(&time, time).1).count(), expected);
        }
    }
}
