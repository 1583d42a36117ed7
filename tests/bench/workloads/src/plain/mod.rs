//! The keyed workloads written by hand, over `hashbrown` maps. The loop and the timely peer both run these operators.

mod joins;
mod running;
mod sessions;
mod windows;

use std::ops::Range;

use tidemill::Data;

use crate::digest::{Digest, text_field};
use crate::events::{self, EVENTS_PER_MS, SLIDE_MS, SOME_KEYS, TOP, WINDOW_MS};
use crate::options::Options;

use self::joins::{IntervalJoin, SidedEvent, WindowJoin};
use self::running::{Distinct, RunningSums};
use self::sessions::Sessions;
use self::windows::WindowSums;

/// The step in which event time advances. No window ends within an epoch.
pub const EPOCH_MS: u64 = 100;

/// Returns the start time and the event numbers of each epoch.
pub fn epochs(events: u64) -> impl Iterator<Item = (u64, Range<u64>)> {
    let size = EPOCH_MS * EVENTS_PER_MS;
    (0..events.div_ceil(size)).map(move |epoch| (epoch * EPOCH_MS, epoch * size..events.min((epoch + 1) * size)))
}

/// A hand-written operator with the state of one thread.
pub trait Operator: Clone + Send + Sync + 'static {
    type Event: Data;

    /// The time of an event, if the operator needs its input ordered by time.
    const ORDER: Option<fn(&Self::Event) -> u64> = None;

    /// Processes events of the epoch that starts at this time.
    fn add(&mut self, epoch: u64, events: impl Iterator<Item = Self::Event>, results: &mut ThreadOutput);

    /// Emits and discards what is complete, given that all events before this time have arrived.
    fn advance(&mut self, _time: u64, _results: &mut ThreadOutput) {}
}

#[derive(Debug, Default)]
pub struct ThreadOutput {
    digest: Digest,
    /// The thread's best keys of each window, as window end, sum and key.
    ranked: Vec<[u64; 3]>,
}

impl ThreadOutput {
    /// Combines the output of all threads.
    pub fn combine(threads: impl IntoIterator<Item = Self>) -> Digest {
        let mut all = Self::default();
        for thread in threads {
            all.digest.merge(thread.digest);
            all.ranked.extend(thread.ranked);
        }
        all.ranked.sort_unstable();
        for window in all.ranked.chunk_by(|one, other| one[0] == other[0]) {
            window.iter().rev().take(TOP).for_each(|&[_, sum, key]| all.digest.add([sum, key]));
        }
        all.digest
    }
}

/// A way to run an operator over all events.
pub trait OperatorDriver {
    /// Creates events with `event`. Events with equal `route` must reach the same copy of the operator.
    fn drive<O: Operator>(
        self,
        event: impl Fn(u64) -> O::Event + Copy + Send + Sync + 'static,
        route: impl Fn(&O::Event) -> u64 + Copy + Send + Sync + 'static,
        operator: O,
    ) -> Digest;
}

/// Runs the workload that the options name.
pub fn run(options: &Options, driver: impl OperatorDriver) -> Result<Digest, String> {
    let keys = options.keys;
    let keyed = move |number: u64| events::keyed(number, keys);
    let by_key = |event: &(u64, u64)| event.0;
    Ok(match options.workload.as_str() {
        "w2" => driver.drive(keyed, by_key, RunningSums::default()),
        "w3" => driver.drive(keyed, by_key, WindowSums::new(WINDOW_MS, windows::emit_numbered)),
        "w4" => driver.drive(keyed, by_key, WindowSums::new(SLIDE_MS, windows::emit_numbered)),
        "w7" => {
            driver.drive(move |number| (keyed(number), events::time(number)), |event| event.0.0, Sessions::default())
        }
        "w8" => driver.drive(joins::sided, |event: &SidedEvent| event.0, IntervalJoin::new(options.within)),
        "w9" => {
            let sums = WindowSums::new(WINDOW_MS, windows::emit_named);
            driver.drive(
                |number| events::named(number, events::SOME_KEYS),
                |event: &(String, u64)| text_field(&event.0),
                sums,
            )
        }
        "w10" => {
            let sums = WindowSums::new(WINDOW_MS, windows::emit_best);
            driver.drive(|number| events::keyed(number, SOME_KEYS), by_key, sums)
        }
        "w11" => driver.drive(joins::sided, |event: &SidedEvent| event.0, WindowJoin::default()),
        "w12" => driver.drive(keyed, by_key, Distinct::default()),
        "w13" => {
            driver.drive(|number| (events::skewed(number), 1), by_key, WindowSums::new(SLIDE_MS, windows::emit_best))
        }
        other => return Err(format!("workload {other:?} has no hand-written form: choose w2 to w4, or w7 to w13")),
    })
}
