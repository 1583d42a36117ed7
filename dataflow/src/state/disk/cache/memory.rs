//! The memory of the caches of one subtask.

use std::cell::Cell;
use std::rc::Rc;

#[derive(Debug)]
pub(crate) struct CacheMemoryBudget {
    bytes: usize,
    caches: Cell<usize>,
}

#[cfg(feature = "rocksdb")]
impl CacheMemoryBudget {
    pub(crate) fn new(bytes: usize) -> Rc<Self> {
        Rc::new(Self { bytes, caches: Cell::new(0) })
    }
}

/// One cache's share of the memory. It counts only from first use, because most page tables stay empty.
pub(in crate::state) struct CacheMemoryShare {
    memory: Rc<CacheMemoryBudget>,
    is_counted: bool,
}

impl CacheMemoryShare {
    pub(in crate::state) fn of(memory: &Rc<CacheMemoryBudget>) -> Self {
        Self { memory: Rc::clone(memory), is_counted: false }
    }

    pub(in crate::state) fn bytes(&mut self) -> usize {
        let CacheMemoryBudget { bytes, caches } = &*self.memory;
        if !std::mem::replace(&mut self.is_counted, true) {
            caches.set(caches.get() + 1);
        }
        bytes / caches.get()
    }
}

/// Returns the bytes of entries that nearly fill the largest tables for which a share has room.
///
/// A table doubles when it is full. Each key group stays three standard deviations below that.
pub(super) fn filling_tables(share: usize, slot_bytes: usize, groups: usize) -> usize {
    let slots: usize = 1 << (share / slot_bytes / groups.max(1)).max(1).ilog2();
    (slots.saturating_sub(3 * slots.isqrt()) * groups * slot_bytes).max(share / 2)
}
