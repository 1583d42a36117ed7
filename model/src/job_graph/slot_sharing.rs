//! Slot sharing groups, co-location groups, and the resulting slot requirements.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

/// Length limit for a group's name, which appears in messages and in every copy of the graph.
pub const MAX_GROUP_NAME_BYTES: usize = 255;

/// Maximum number of groups that a message lists. A graph may have one group per vertex.
const LISTED_GROUPS: usize = 8;

/// A named set of vertices that share slots: each vertex's subtask i runs in the group's slot i. Different groups
/// never share a slot.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SlotSharingGroup(pub String);

impl SlotSharingGroup {
    /// The group of vertices that specify no group.
    pub const DEFAULT: &'static str = "default";

    #[must_use]
    pub fn is_default(&self) -> bool {
        self.0 == Self::DEFAULT
    }
}

impl Default for SlotSharingGroup {
    fn default() -> Self {
        Self(Self::DEFAULT.to_owned())
    }
}

impl fmt::Display for SlotSharingGroup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.0)
    }
}

/// The name of a set of vertices whose i-th subtasks run together.
///
/// The vertices have the same slot sharing group and parallelism. Slot sharing therefore already co-locates them, and
/// placement can ignore this group.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct CoLocationGroup(pub String);

impl fmt::Display for CoLocationGroup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.0)
    }
}

/// The slots that a job needs: the largest parallelism of each slot sharing group.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SlotRequirements(pub BTreeMap<SlotSharingGroup, u32>);

impl SlotRequirements {
    #[must_use]
    pub fn total(&self) -> u32 {
        self.0.values().fold(0, |total, &count| total.saturating_add(count))
    }
}

impl fmt::Display for SlotRequirements {
    /// Formats as `5 slots (2 for "default", 3 for "wide")`. A single group is not listed.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} slots", self.total())?;
        if self.0.len() > 1 {
            let listed = self.0.iter().take(LISTED_GROUPS).map(|(group, count)| format!("{count} for {group}"));
            write!(f, " ({}", listed.collect::<Vec<_>>().join(", "))?;
            if self.0.len() > LISTED_GROUPS {
                let others = self.0.len() - LISTED_GROUPS;
                let count = self.0.values().skip(LISTED_GROUPS).fold(0u32, |sum, &count| sum.saturating_add(count));
                write!(f, ", {count} for {others} more groups")?;
            }
            f.write_str(")")?;
        }
        Ok(())
    }
}
