//! The job's input: numbered records whose arrival the driver controls through a file.

use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};

/// Record `id` belongs to split `id % SPLITS`. The parallelisms 1 to 4 divide this number.
pub const SPLITS: u64 = 12;

/// Size of each key's state.
pub const KEY_BYTES: u64 = 1_000;

/// Reads the monotonic clock, which all processes of a machine share.
pub fn machine_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::Monotonic)).unwrap_or_default()
}

/// Records arrive whether or not the job reads them, as in a topic.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct Input {
    /// Invariant: a multiple of [`SPLITS`], so that one split has all records of a key, in their order.
    pub keys: u64,
    /// Number of records that had arrived at `since`.
    pub base: u64,
    pub since: Duration,
    pub per_second: u64,
    /// From this record on, keys come in turn again; `None` before the final check.
    pub sweep_from: Option<u64>,
}

impl Input {
    pub fn read(folder: &Path) -> Result<Self> {
        Ok(serde_json::from_slice(&std::fs::read(folder.join("input.json"))?)?)
    }

    pub fn write(&self, folder: &Path) -> Result<()> {
        std::fs::write(folder.join("input.new"), serde_json::to_vec(self)?)?;
        Ok(std::fs::rename(folder.join("input.new"), folder.join("input.json"))?)
    }

    /// Counts the records that have arrived by a time.
    pub fn arrived(&self, at: Duration) -> u64 {
        let further = at.saturating_sub(self.since).as_micros() * u128::from(self.per_second) / 1_000_000;
        self.base.saturating_add(u64::try_from(further).unwrap_or(u64::MAX))
    }

    /// Returns the input that ends with one record for each of the first `keys` in turn.
    pub(crate) fn with_sweep(self, keys: u64) -> Self {
        let since = machine_time();
        // Readers follow the former input until their next look at its file.
        let from = self.arrived(since + Duration::from_secs(1));
        Self { base: from + keys, since, per_second: 0, sweep_from: Some(from), ..self }
    }

    /// Returns a record's key. The first records fill the state key by key, and later keys are random.
    pub fn key_of(&self, id: u64) -> u64 {
        if id < self.keys || self.sweep_from.is_some_and(|from| id >= from) {
            id % self.keys
        } else {
            mix(id) % (self.keys / SPLITS) * SPLITS + id % SPLITS
        }
    }
}

/// Scrambles a number as SplitMix64 does.
#[inline]
pub fn mix(number: u64) -> u64 {
    let number = number.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let number = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let number = (number ^ (number >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ (number >> 31)
}
