//! How the records of a source get event times: split by split, so that each has watermarks of its own.

use crate::engine::watermark_clock::WatermarkClock;
use crate::function::WatermarkGenerator;
use crate::record::Timestamp;

/// Gives the records of each split their event times.
pub trait Times<T>: Clone + Send + Sync + 'static {
    /// What it remembers of one split.
    type Split: SplitTimes<T> + 'static;

    /// Whether it gives any times: if not, the source sends no watermarks.
    const ASSIGNS: bool;

    /// A split begins.
    fn begin(&self) -> Self::Split;

    /// How often watermarks are sent, and when a split is idle.
    fn clock(&self) -> WatermarkClock;
}

/// The event time of one split.
pub trait SplitTimes<T> {
    /// The time of a record that was emitted with `time`, and a watermark that is sent at once.
    fn on_record(&mut self, record: &T, time: Timestamp) -> (Timestamp, Option<Timestamp>);

    /// The watermark that is sent now and then.
    fn on_interval(&mut self) -> Option<Timestamp>;
}

/// Leaves records the times that they were emitted with.
#[derive(Debug, Clone, Copy, Default)]
pub struct NoTimes;

impl<T> Times<T> for NoTimes {
    type Split = Self;

    const ASSIGNS: bool = false;

    fn begin(&self) -> Self {
        Self
    }

    fn clock(&self) -> WatermarkClock {
        WatermarkClock::default()
    }
}

impl<T> SplitTimes<T> for NoTimes {
    #[inline(always)]
    fn on_record(&mut self, _record: &T, time: Timestamp) -> (Timestamp, Option<Timestamp>) {
        (time, None)
    }

    fn on_interval(&mut self) -> Option<Timestamp> {
        None
    }
}

/// Times by an assigner and watermarks by a generator, of which each split has a clone.
#[derive(Debug, Clone)]
pub struct WithTimes<F, G> {
    assigner: F,
    generator: G,
    clock: WatermarkClock,
}

impl<F, G> WithTimes<F, G> {
    /// A split that is idle by the `clock` does not hold back others.
    pub fn new(assigner: F, generator: G, clock: WatermarkClock) -> Self {
        Self { assigner, generator, clock }
    }
}

impl<T, F, G> Times<T> for WithTimes<F, G>
where
    F: FnMut(&T) -> Timestamp + Clone + Send + Sync + 'static,
    G: WatermarkGenerator<T>,
{
    type Split = Self;

    const ASSIGNS: bool = true;

    fn begin(&self) -> Self {
        self.clone()
    }

    fn clock(&self) -> WatermarkClock {
        self.clock
    }
}

impl<T, F: FnMut(&T) -> Timestamp, G: WatermarkGenerator<T>> SplitTimes<T> for WithTimes<F, G> {
    #[inline(always)]
    fn on_record(&mut self, record: &T, _time: Timestamp) -> (Timestamp, Option<Timestamp>) {
        let time = (self.assigner)(record);
        (time, self.generator.on_record(record, time))
    }

    fn on_interval(&mut self) -> Option<Timestamp> {
        self.generator.on_interval()
    }
}
