//! The state of rolling output in a snapshot.

use serde::{Deserialize, Serialize};

use super::prepared::PreparedPart;
use crate::engine::transactions::Transactions;

/// One subtask's checkpointed parts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PartsState {
    pub(crate) prepared: Transactions<Vec<PreparedPart>>,
    pub(super) next_number: u64,
}

impl PartsState {
    /// Returns only the numbering, for a subtask that must not publish these parts.
    pub(crate) fn without_parts(self) -> Self {
        Self { prepared: Transactions::default(), ..self }
    }

    /// Lists each prepared part's checkpoint (`None`: the end of the job), intended path and hidden name.
    pub(crate) fn waiting(&self) -> impl Iterator<Item = (Option<u64>, String)> {
        self.prepared.waiting().flat_map(|(waits_for, parts)| {
            let what = |part: &PreparedPart| format!("{}, now {}", part.place().display(), part.hidden);
            parts.iter().map(move |part| (waits_for, what(part)))
        })
    }
}
