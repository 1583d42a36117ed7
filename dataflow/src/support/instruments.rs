//! Users' gauges and histograms. Unlike counters, they are not in checkpoints: each attempt starts them anew.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tidemill_model::id::ExecutionAttemptId;
use tidemill_model::status::{MetricValue, Number, UserMetric};

use super::counter::current_attempt;

const BOUNDS_MAX: usize = 64;

/// One attempt's values of an instrument.
#[derive(Debug)]
struct InstrumentValues {
    is_set: AtomicBool,
    /// The bits of a gauge's value, or of a histogram's sum.
    number: AtomicU64,
    counts: Box<[AtomicU64]>,
}

#[derive(Debug)]
struct Instrument {
    /// `None` for a gauge.
    bounds: Option<Box<[f64]>>,
    attempts: Mutex<BTreeMap<ExecutionAttemptId, Arc<InstrumentValues>>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Instrument {
    /// Returns the values of this thread's attempt, or `None` outside the job's tasks.
    #[cold]
    fn here(&self) -> Option<Arc<InstrumentValues>> {
        let new = || {
            let buckets = self.bounds.as_ref().map_or(0, |bounds| bounds.len() + 1);
            let counts = (0..buckets).map(|_| AtomicU64::new(0)).collect();
            Arc::new(InstrumentValues { is_set: AtomicBool::new(false), number: AtomicU64::new(0), counts })
        };
        Some(Arc::clone(lock(&self.attempts).entry(current_attempt()?).or_insert_with(new)))
    }
}

#[derive(Debug, Clone, Default)]
pub(super) struct Instruments(Arc<Mutex<BTreeMap<String, Arc<Instrument>>>>);

impl Instruments {
    pub(super) fn gauge(&self, name: &str) -> Gauge {
        Gauge(self.handle(name, None))
    }

    pub(super) fn histogram(&self, name: &str, bounds: &[f64]) -> Histogram {
        let is_sound =
            bounds.iter().all(|bound| bound.is_finite()) && bounds.is_sorted_by(|lower, upper| lower < upper);
        assert!(
            is_sound && bounds.len() <= BOUNDS_MAX,
            "cannot create histogram {name:?}: give at most {BOUNDS_MAX} finite bounds, in ascending order"
        );
        Histogram(self.handle(name, Some(bounds.into())))
    }

    fn handle(&self, name: &str, bounds: Option<Box<[f64]>>) -> InstrumentHandle {
        let new = || Arc::new(Instrument { bounds: bounds.clone(), attempts: Mutex::default() });
        let instrument = Arc::clone(lock(&self.0).entry(name.to_owned()).or_insert_with(new));
        assert!(
            instrument.bounds == bounds,
            "cannot create metric {name:?}: a metric of this name has another kind or other bounds; rename it"
        );
        InstrumentHandle { own: instrument.here(), instrument }
    }

    /// Adds the values that each attempt has set.
    pub(super) fn read(&self, metrics: &mut BTreeMap<ExecutionAttemptId, Vec<UserMetric>>) {
        for (name, instrument) in lock(&self.0).iter() {
            for (attempt, values) in
                lock(&instrument.attempts).iter().filter(|(_, it)| it.is_set.load(Ordering::Relaxed))
            {
                let number = Number(f64::from_bits(values.number.load(Ordering::Relaxed)));
                let value =
                    instrument.bounds.as_ref().map_or(MetricValue::Gauge(number), |bounds| MetricValue::Histogram {
                        bounds: bounds.iter().copied().map(Number).collect(),
                        counts: values.counts.iter().map(|count| count.load(Ordering::Relaxed)).collect(),
                        sum: number,
                    });
                metrics.entry(*attempt).or_default().push(UserMetric { name: name.clone(), value });
            }
        }
    }
}

#[derive(Debug)]
struct InstrumentHandle {
    instrument: Arc<Instrument>,
    /// `None` for a handle made outside tasks, which subtasks may share.
    own: Option<Arc<InstrumentValues>>,
}

impl InstrumentHandle {
    #[inline]
    fn update(&self, update: impl FnOnce(&InstrumentValues)) {
        let shared = if self.own.is_none() { self.instrument.here() } else { None };
        if let Some(values) = self.own.as_ref().or(shared.as_ref()) {
            update(values);
            values.is_set.store(true, Ordering::Relaxed);
        }
    }
}

impl Clone for InstrumentHandle {
    fn clone(&self) -> Self {
        Self { instrument: Arc::clone(&self.instrument), own: self.instrument.here().or_else(|| self.own.clone()) }
    }
}

/// A value that each subtask sets for itself. Views of a whole vertex show the sum.
#[derive(Debug, Clone)]
pub struct Gauge(InstrumentHandle);

impl Gauge {
    /// Sets this subtask's value. Calls outside the job's tasks are ignored.
    #[inline]
    pub fn set(&self, value: f64) {
        self.0.update(|values| values.number.store(value.to_bits(), Ordering::Relaxed));
    }
}

/// Counts values in buckets.
#[derive(Debug, Clone)]
pub struct Histogram(InstrumentHandle);

impl Histogram {
    /// Counts a value in the first bucket whose bound is not below it. Ignores NaN, and calls outside the job's tasks.
    #[inline]
    pub fn observe(&self, value: f64) {
        if value.is_nan() {
            return;
        }
        let bucket = self.0.instrument.bounds.as_deref().unwrap_or_default().partition_point(|bound| *bound < value);
        self.0.update(|values| {
            values.counts[bucket].fetch_add(1, Ordering::Relaxed);
            let add = |sum: u64| Some((f64::from_bits(sum) + value).to_bits());
            let _always_ok = values.number.fetch_update(Ordering::Relaxed, Ordering::Relaxed, add);
        });
    }
}
