//! Hand-written operators that ignore time: running sums and deduplication.

use hashbrown::{HashMap, HashSet};

use super::{Operator, ThreadOutput};

/// The count and sum of each key, emitted with every event.
#[derive(Clone, Default)]
pub(super) struct RunningSums(HashMap<u64, (u64, u64)>);

impl Operator for RunningSums {
    type Event = (u64, u64);

    fn add(&mut self, _epoch: u64, events: impl Iterator<Item = (u64, u64)>, results: &mut ThreadOutput) {
        for (key, value) in events {
            let (count, sum) = self.0.entry(key).or_default();
            *count += 1;
            *sum = sum.wrapping_add(value);
            results.digest.add([key, *count]);
        }
        // The digest omits the sums, which depend on the order of events. The compiler must still compute them.
        std::hint::black_box(&self.0);
    }
}

/// The keys seen so far; each is emitted once.
#[derive(Clone, Default)]
pub(super) struct Distinct(HashSet<u64>);

impl Operator for Distinct {
    type Event = (u64, u64);

    fn add(&mut self, _epoch: u64, events: impl Iterator<Item = (u64, u64)>, results: &mut ThreadOutput) {
        for (key, _) in events {
            if self.0.insert(key) {
                results.digest.add([key]);
            }
        }
    }
}
