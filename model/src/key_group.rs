//! Key groups: the units in which keyed state is distributed and moved.

use std::fmt;
use std::ops::Range;

use crate::id::SubtaskIndex;
use crate::key::KeyHash;

pub const DEFAULT_MAX_PARALLELISM: u32 = 128;

/// The largest number of key groups, and so of subtasks of one vertex (as in Flink).
pub const MAX_PARALLELISM_LIMIT: u32 = 32_768;

/// Returns a vertex's default number of key groups. Above `DEFAULT_MAX_PARALLELISM`, it leaves room to double the
/// parallelism.
#[must_use]
pub fn max_parallelism(parallelism: u32) -> u32 {
    match parallelism {
        0..=DEFAULT_MAX_PARALLELISM => DEFAULT_MAX_PARALLELISM,
        more => more.saturating_mul(2).min(MAX_PARALLELISM_LIMIT).max(more),
    }
}

/// The unit of keyed state. Each key stays in the same group for the job's lifetime.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyGroup(pub u32);

impl KeyGroup {
    /// Returns a key's group by multiply-shift of the hash's *high* half, which leaves the low half for tables.
    #[must_use]
    #[inline]
    pub fn of(hash: KeyHash, max_parallelism: u32) -> Self {
        let high = hash.0 >> 32;
        Self(u32::try_from((high * u64::from(max_parallelism)) >> 32).expect("below max_parallelism"))
    }

    /// Returns this group's lowest hash. Groups are ordered by hash.
    #[must_use]
    pub fn first_hash(self, max_parallelism: u32) -> KeyHash {
        let high = (u64::from(self.0) << 32).div_ceil(u64::from(max_parallelism));
        KeyHash(high << 32)
    }

    /// Returns the subtask that owns this group.
    #[must_use]
    #[inline]
    pub fn subtask(self, parallelism: u32, max_parallelism: u32) -> SubtaskIndex {
        let index = u64::from(self.0) * u64::from(parallelism) / u64::from(max_parallelism);
        SubtaskIndex(u32::try_from(index).expect("below parallelism"))
    }
}

impl fmt::Display for KeyGroup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "kg{}", self.0)
    }
}

/// The contiguous key groups that one subtask owns.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyGroupRange(pub Range<u32>);

impl KeyGroupRange {
    /// Returns exactly the groups that [`KeyGroup::subtask`] maps to `subtask`.
    #[must_use]
    pub fn of(subtask: SubtaskIndex, parallelism: u32, max_parallelism: u32) -> Self {
        let first = |index: u32| {
            let first = (u64::from(index) * u64::from(max_parallelism)).div_ceil(u64::from(parallelism));
            u32::try_from(first).expect("at most max_parallelism")
        };
        Self(first(subtask.0)..first(subtask.0 + 1))
    }

    #[must_use]
    pub fn contains(&self, group: KeyGroup) -> bool {
        self.0.contains(&group.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_group_ranges_agree_with_the_group_to_subtask_mapping() {
        for max_parallelism in [1, 7, 128, 1000] {
            for parallelism in (1..=max_parallelism).step_by(3) {
                for group in (0..max_parallelism).map(KeyGroup) {
                    let owner = group.subtask(parallelism, max_parallelism);
                    for subtask in (0..parallelism).map(SubtaskIndex) {
                        let range = KeyGroupRange::of(subtask, parallelism, max_parallelism);
                        assert_eq!(range.contains(group), subtask == owner, "{group} {parallelism}/{max_parallelism}");
                    }
                }
            }
        }
    }

    #[test]
    fn default_max_parallelism_leaves_room_to_grow() {
        let groups = [1, 128, 129, 20_000, 40_000].map(max_parallelism);
        assert_eq!(groups, [128, 128, 258, 32_768, 40_000], "too many subtasks are refused with the graph");
    }

    #[test]
    fn the_highest_hash_falls_into_the_last_group() {
        assert_eq!(KeyGroup::of(KeyHash(u64::MAX), 128), KeyGroup(127));
        assert_eq!(KeyGroup::of(KeyHash(0), 128), KeyGroup(0));
    }
}
