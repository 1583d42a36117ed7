//! The slots that a job owes to others, and its share of a quota.

use std::collections::BTreeSet;

use tidemill_model::slot::SlotId;

use crate::engine::replicated::SlotAllowance;

#[derive(Debug, Default)]
pub(super) struct SharingProgress {
    /// The slots to give up.
    pub(super) reclaimed: BTreeSet<SlotId>,
    /// The text for the job's history.
    pub(super) reason: String,
    /// The slots without attempts, as the resource manager knows them.
    pub(super) spare: BTreeSet<SlotId>,
    /// `None` if no quota limits the job's slots.
    pub(super) allowance: Option<SlotAllowance>,
}

impl SharingProgress {
    pub(super) fn reclaim(&mut self, slots: BTreeSet<SlotId>, reason: String) {
        self.reclaimed.extend(slots);
        self.reason = reason;
    }
}
