//! Evictors, which remove buffered elements before or after the window function.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{Error, FiredWindowContents, TimeWindow, positive};

/// A buffered element of a window with an evictor.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stamped<T> {
    /// The record's timestamp; `i64::MIN` when it has none.
    pub timestamp: i64,
    /// The record.
    pub value: T,
}

/// Whether elements are evicted before or after the window's function has seen them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EvictionPhase {
    /// Evict before the function runs.
    Before,
    /// Evict after the function runs, affecting only later firings.
    After,
}

/// A user-defined eviction rule.
pub trait Evictor<T>: Send + Sync {
    /// Removes elements before the window function runs.
    fn evict_before(&self, _elements: &mut Vec<Stamped<T>>, _window: TimeWindow, _watermark: i64) {}

    /// Removes elements after the window function has run.
    fn evict_after(&self, _elements: &mut Vec<Stamped<T>>, _window: TimeWindow, _watermark: i64) {}
}

type Distance<T> = Arc<dyn Fn(&T, &T) -> f64 + Send + Sync>;

/// A built-in or user-defined evictor.
#[derive(Clone)]
pub struct AnyEvictor<T> {
    order: EvictionPhase,
    kind: Kind<T>,
}

#[derive(Clone)]
enum Kind<T> {
    Count(usize),
    Time(i64),
    Delta(f64, Distance<T>),
    Custom(Arc<dyn Evictor<T>>),
}

impl<T> AnyEvictor<T> {
    /// Retains the last `keep` elements.
    ///
    /// # Errors
    /// `keep` is zero.
    pub fn count(keep: usize, order: EvictionPhase) -> Result<Self, Error> {
        if keep == 0 {
            return Err(Error::NotPositive { what: "evictor count", value: 0 });
        }
        Ok(Self { order, kind: Kind::Count(keep) })
    }

    /// Retains elements less than `keep` milliseconds older than the newest.
    ///
    /// # Errors
    /// `keep` is not positive.
    pub fn time(keep: i64, order: EvictionPhase) -> Result<Self, Error> {
        Ok(Self { order, kind: Kind::Time(positive("evictor time", keep)?) })
    }

    /// Retains elements for which `distance(element, last)` is below the threshold.
    ///
    /// # Errors
    /// The threshold is not a number.
    pub fn delta(
        threshold: f64,
        order: EvictionPhase,
        distance: impl Fn(&T, &T) -> f64 + Send + Sync + 'static,
    ) -> Result<Self, Error> {
        if threshold.is_nan() {
            return Err(Error::ThresholdNotANumber { threshold });
        }
        Ok(Self { order, kind: Kind::Delta(threshold, Arc::new(distance)) })
    }

    /// Wraps a user-defined evictor, called before and after the function.
    pub fn custom(evictor: impl Evictor<T> + 'static) -> Self {
        Self { order: EvictionPhase::Before, kind: Kind::Custom(Arc::new(evictor)) }
    }

    /// Calls the window's function on a fired window's elements, and evicts before and after it.
    ///
    /// Skips a window that is already empty.
    pub fn around(
        &self,
        window: TimeWindow,
        mut contents: FiredWindowContents<'_, Vec<Stamped<T>>>,
        watermark: i64,
        function: impl FnOnce(TimeWindow, &[Stamped<T>]),
    ) {
        let elements = contents.get_mut();
        if elements.is_empty() {
            return;
        }
        self.evict(EvictionPhase::Before, elements, window, watermark);
        function(window, elements);
        self.evict(EvictionPhase::After, elements, window, watermark);
    }

    fn evict(&self, order: EvictionPhase, elements: &mut Vec<Stamped<T>>, window: TimeWindow, watermark: i64) {
        match &self.kind {
            Kind::Custom(evictor) => match order {
                EvictionPhase::Before => evictor.evict_before(elements, window, watermark),
                EvictionPhase::After => evictor.evict_after(elements, window, watermark),
            },
            Kind::Count(_) | Kind::Time(_) | Kind::Delta(..) if order != self.order => {}
            Kind::Count(keep) => {
                elements.drain(..elements.len().saturating_sub(*keep));
            }
            Kind::Time(keep) => {
                let newest = elements.iter().map(|element| element.timestamp).max();
                let has_time = elements.first().is_some_and(|element| element.timestamp != i64::MIN);
                if let Some(newest) = newest.filter(|_| has_time) {
                    elements.retain(|element| i128::from(newest) - i128::from(element.timestamp) < i128::from(*keep));
                }
            }
            Kind::Delta(threshold, distance) => {
                if let Some(last) = elements.pop() {
                    elements.retain(|element| distance(&element.value, &last.value) < *threshold);
                    // The threshold also applies to the last element's distance to itself.
                    let keeps_last = distance(&last.value, &last.value) < *threshold;
                    elements.extend(Some(last).filter(|_| keeps_last));
                }
            }
        }
    }
}

impl<T> fmt::Debug for AnyEvictor<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.kind {
            Kind::Count(keep) => write!(formatter, "count({keep}) {:?}", self.order),
            Kind::Time(keep) => write!(formatter, "time({keep}) {:?}", self.order),
            Kind::Delta(threshold, _) => write!(formatter, "delta({threshold}) {:?}", self.order),
            Kind::Custom(_) => formatter.write_str("user-defined"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the elements passed to the function and the elements retained.
    fn around(evictor: &AnyEvictor<i64>, elements: &[(i64, i64)]) -> (Vec<i64>, Vec<i64>) {
        let mut kept: Vec<_> = elements.iter().map(|&(timestamp, value)| Stamped { timestamp, value }).collect();
        let values = |elements: &[Stamped<i64>]| elements.iter().map(|element| element.value).collect();
        let mut seen = Vec::new();
        evictor
            .around(TimeWindow::GLOBAL, FiredWindowContents::Kept(&mut kept), 0, |_, elements| seen = values(elements));
        (seen, values(&kept))
    }

    #[test]
    fn evictors_apply_before_or_after_the_function() {
        let distance = |element: &i64, last: &i64| element.abs_diff(*last) as f64;
        let elements = [(1, 10), (5, 12), (3, 17), (4, 11)];
        let table = [
            (AnyEvictor::count(2, EvictionPhase::Before), vec![17, 11], vec![17, 11]),
            (AnyEvictor::count(2, EvictionPhase::After), vec![10, 12, 17, 11], vec![17, 11]),
            (AnyEvictor::count(9, EvictionPhase::Before), vec![10, 12, 17, 11], vec![10, 12, 17, 11]),
            (AnyEvictor::time(2, EvictionPhase::Before), vec![12, 11], vec![12, 11]),
            (AnyEvictor::time(3, EvictionPhase::After), vec![10, 12, 17, 11], vec![12, 17, 11]),
            (AnyEvictor::time(i64::MAX, EvictionPhase::Before), vec![10, 12, 17, 11], vec![10, 12, 17, 11]),
            (AnyEvictor::delta(2.0, EvictionPhase::Before, distance), vec![10, 12, 11], vec![10, 12, 11]),
            (AnyEvictor::delta(0.0, EvictionPhase::Before, distance), vec![], vec![]),
        ];
        for (evictor, seen, kept) in table {
            let evictor = evictor.unwrap();
            assert_eq!(around(&evictor, &elements), (seen, kept), "{evictor:?}");
        }
    }

    #[test]
    fn elements_without_time_are_not_evicted_by_time() {
        let evictor = AnyEvictor::time(1, EvictionPhase::Before).unwrap();
        assert_eq!(around(&evictor, &[(i64::MIN, 1), (i64::MIN, 2)]), (vec![1, 2], vec![1, 2]));
        assert_eq!(around(&evictor, &[(i64::MIN + 1, 1), (i64::MAX, 2)]), (vec![2], vec![2]));
    }

    #[test]
    fn invalid_evictors_are_refused() {
        assert!(AnyEvictor::<()>::count(0, EvictionPhase::Before).is_err());
        assert!(AnyEvictor::<()>::time(0, EvictionPhase::Before).is_err());
        assert!(AnyEvictor::<()>::delta(f64::NAN, EvictionPhase::Before, |_, _| 0.0).is_err());
    }

    #[test]
    fn custom_evictor_runs_before_and_after_the_function() {
        struct FirstAndLastEvictor;
        impl Evictor<i64> for FirstAndLastEvictor {
            fn evict_before(&self, elements: &mut Vec<Stamped<i64>>, _: TimeWindow, _: i64) {
                elements.remove(0);
            }
            fn evict_after(&self, elements: &mut Vec<Stamped<i64>>, _: TimeWindow, _: i64) {
                elements.pop();
            }
        }
        let evictor = AnyEvictor::custom(FirstAndLastEvictor);
        assert_eq!(around(&evictor, &[(1, 1), (2, 2), (3, 3)]), (vec![2, 3], vec![2]));
        assert_eq!(around(&evictor, &[]), (vec![], vec![]));
    }
}
