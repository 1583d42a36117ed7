//! The epoch fence, which rejects commands from stale leaders.

use tidemill_model::id::LeaderEpoch;
use tidemill_model::mutant::{self, Mutant};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EpochCheckResult {
    /// The epoch is at least the highest seen so far.
    Current,
    Stale {
        /// Highest epoch seen.
        fence: LeaderEpoch,
    },
}

/// Guarantee `one-leader`: refuses every epoch below the highest seen.
#[derive(Debug, Clone, Copy, Default)]
pub struct EpochFence {
    highest: LeaderEpoch,
}

impl EpochFence {
    /// Raises the fence to `epoch`, unless `epoch` is stale.
    pub fn admit(&mut self, epoch: LeaderEpoch) -> EpochCheckResult {
        if epoch < self.highest && !mutant::active(Mutant::LowerEpochAccepted) {
            return EpochCheckResult::Stale { fence: self.highest };
        }
        self.highest = epoch;
        EpochCheckResult::Current
    }

    pub fn highest(&self) -> LeaderEpoch {
        self.highest
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fencing_epoch_never_decreases() {
        let mut fence = EpochFence::default();
        assert_eq!(fence.admit(LeaderEpoch(4)), EpochCheckResult::Current);
        assert_eq!(fence.admit(LeaderEpoch(4)), EpochCheckResult::Current);
        assert_eq!(fence.admit(LeaderEpoch(9)), EpochCheckResult::Current);
        assert_eq!(fence.admit(LeaderEpoch(8)), EpochCheckResult::Stale { fence: LeaderEpoch(9) });
        assert_eq!(fence.highest(), LeaderEpoch(9));
    }
}
