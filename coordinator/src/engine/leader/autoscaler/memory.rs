//! Tells whether a job's state fits into fewer slots.

/// The share of their memory limit that fewer slots may need. The rest is for the restore, snapshots and growth.
const FILL_MAX: f64 = 0.6;

/// The memory of a job whose state is on the heap. All of it has to fit into the slots that remain after a shrink.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::engine::leader) struct JobMemory {
    /// The resident memory of all executors.
    pub(in crate::engine::leader) used_bytes: u64,
    /// The limit of all slots, counted as if each had that of the smallest.
    pub(in crate::engine::leader) limit_bytes: u64,
}

impl JobMemory {
    /// Tells whether the state fits with room to spare, if the parallelism falls from `current` to `wanted`.
    pub(super) fn fits(self, current: u32, wanted: u32) -> bool {
        self.used_bytes as f64 <= FILL_MAX * self.limit_bytes as f64 * f64::from(wanted) / f64::from(current)
    }
}
