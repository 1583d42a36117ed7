//! The checkpoints by which a successor catches up with its running predecessor.
//!
//! The successor's lag is the time to write and load one round's changes. It leaves out the time that the barrier waits
//! behind queued records: the job works meanwhile, and no further round would shorten that wait.

use std::time::Duration;

use tidemill_model::id::CheckpointId;

/// The successor's lag at which the job is held. The last changes then take about as long.
const LAG_GOAL: Duration = Duration::from_millis(50);

/// Sources retain at least a 32nd of their rate.
const SLOWDOWN_MAX: u8 = 5;

/// Loads at the lowest rate that may bring the successor no closer. A single one may have met a slow disk.
const VAIN_LOADS_MAX: u32 = 2;

const LOADS_MAX: u32 = 20;

#[derive(Debug, Default)]
pub(in crate::engine::leader) struct Rounds {
    pub(super) slowdown: u8,
    /// `None` until the base is triggered.
    pub(super) first: Option<CheckpointId>,
    /// The newest completed round; `None` once the successor is told to load it.
    pub(in crate::engine::leader) unloaded: Option<CheckpointId>,
    pub(in crate::engine::leader) loads: u32,
    /// The lag after the previous load; `None` before the first.
    lag: Option<Duration>,
    vain_loads: u32,
    /// Whether a round was declined since the last completed one.
    pub(super) was_declined: bool,
}

impl Rounds {
    /// Returns whether the next round is due at once. The first is never loaded: a task whose barrier outran the command
    /// notes no changes yet.
    pub(super) fn completed(&mut self, id: CheckpointId) -> bool {
        self.was_declined = false;
        if self.first.is_some_and(|first| id > first) {
            self.unloaded = Some(id);
        }
        self.first == Some(id)
    }

    /// Notes how long the successor took to load a round. Returns whether to hold the job now.
    pub(in crate::engine::leader) fn loaded(&mut self, took: Duration) -> bool {
        // Writing takes about as long as loading.
        let lag = took * 2;
        self.loads += 1;
        if let Some(before) = self.lag.replace(lag) {
            let is_vain = lag > before * 3 / 4;
            self.vain_loads += u32::from(is_vain && self.slowdown == SLOWDOWN_MAX);
            self.slowdown = SLOWDOWN_MAX.min(self.slowdown + u8::from(lag > before / 2) + u8::from(is_vain));
        }
        lag <= LAG_GOAL || self.vain_loads >= VAIN_LOADS_MAX || self.loads >= LOADS_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the number of loads until the hold, and the last slowdown.
    fn run(lags_ms: impl IntoIterator<Item = u64>) -> (u32, u8) {
        let mut rounds = Rounds::default();
        assert!(lags_ms.into_iter().any(|lag| rounds.loaded(Duration::from_millis(lag) / 2)));
        (rounds.loads, rounds.slowdown)
    }

    #[test]
    fn sources_are_slowed_only_while_the_lag_stays() {
        assert_eq!(run([9000, 2000, 400, 40, 10]), (4, 0));
        assert_eq!(run([9000, 8000, 400, 40]), (4, 2));
        assert_eq!(run([500; 30]), (6, 5));
    }
}
