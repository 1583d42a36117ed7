//! The processing time at which each deferred record has arrived.
//!
//! Values with a time to live and processing-time timers depend on that time. A second log has each record's hash and
//! arrival. It is divided like the records' log, so the n-th time of a part belongs to its n-th record. The replay sets
//! the operator's clock to these times.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use tidemill_model::key::KeyHash;

use crate::record::Timestamp;
use crate::state::spill::{Error, Spill, SpillBudget, SpilledPartition};
use crate::support::clock::ProcessingClock;

pub(super) struct ArrivalLog {
    log: Spill<u64, (), u64>,
    budget: SpillBudget,
    replayed_time: Arc<AtomicI64>,
}

impl ArrivalLog {
    pub(super) fn new(budget: &SpillBudget, groups: Range<u32>, now: Timestamp) -> Self {
        let budget = budget.without_misses();
        Self { log: Spill::new(budget.clone(), groups), budget, replayed_time: Arc::new(AtomicI64::new(now)) }
    }

    /// Returns the clock that follows [`set_clock`](Self::set_clock).
    pub(super) fn clock(&self) -> ProcessingClock {
        ProcessingClock::Manual(Arc::clone(&self.replayed_time))
    }

    pub(super) fn set_clock(&self, time: Timestamp) {
        self.replayed_time.store(time, Ordering::Relaxed);
    }

    pub(super) fn push(&mut self, group: u32, hash: KeyHash, now: Timestamp) -> Result<(), Error> {
        self.log.push(group, hash.0, now);
        self.log.flush_if_full()
    }

    pub(super) fn divide(&mut self, group: u32, parts: u32) -> Result<Vec<SpilledPartition>, Error> {
        if self.log.buffered_bytes() > 0 {
            self.log.flush()?;
        }
        self.log.partition(group).divide::<u64, (), u64>(parts, &self.budget, &mut |hash| KeyHash(*hash))
    }
}
