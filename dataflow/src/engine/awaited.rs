//! Tracks the checkpoints that the leader may still await.

use std::collections::BTreeSet;

use tidemill_model::id::CheckpointId;

/// Triggered checkpoints that are not known to have ended.
///
/// A leader respects the job's concurrency limit and aborts its predecessor's checkpoints before triggering new ones.
/// The oldest checkpoints beyond the limit are therefore obsolete, and writing them would delay newer ones. If leaders
/// change faster than a snapshot is written, every checkpoint would be late.
#[derive(Debug)]
pub(crate) struct AwaitedCheckpoints {
    /// Maximum number of concurrent checkpoints.
    most: usize,
    /// Invariant: at most `most`.
    known: BTreeSet<CheckpointId>,
}

impl AwaitedCheckpoints {
    pub(crate) fn new(concurrent_max: u32) -> Self {
        Self { most: usize::try_from(concurrent_max).unwrap_or(usize::MAX).max(1), known: BTreeSet::new() }
    }

    /// Registers a checkpoint and returns the checkpoints that are now superseded.
    pub(crate) fn triggered(&mut self, checkpoint: CheckpointId) -> Vec<CheckpointId> {
        self.known.insert(checkpoint);
        let mut superseded = Vec::new();
        while self.known.len() > self.most {
            superseded.extend(self.known.pop_first());
        }
        superseded
    }

    pub(crate) fn aborted(&mut self, checkpoint: CheckpointId) {
        self.known.remove(&checkpoint);
    }

    /// Removes a committed checkpoint and all older ones, which can no longer complete.
    pub(crate) fn completed(&mut self, checkpoint: CheckpointId) {
        self.known.retain(|known| *known > checkpoint);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn superseded(awaited: &mut AwaitedCheckpoints, id: u64) -> Vec<u64> {
        awaited.triggered(CheckpointId(id)).into_iter().map(|id| id.0).collect()
    }

    #[test]
    fn a_new_leaders_checkpoint_supersedes_its_predecessors() {
        let mut awaited = AwaitedCheckpoints::new(1);
        assert_eq!(superseded(&mut awaited, 1), [0; 0]);
        assert_eq!(superseded(&mut awaited, 1), [0; 0], "told twice");
        assert_eq!(superseded(&mut awaited, 65), [1]);
        assert_eq!(superseded(&mut awaited, 1), [1], "told late");
    }

    #[test]
    fn concurrent_checkpoints_are_all_awaited() {
        let mut awaited = AwaitedCheckpoints::new(2);
        assert_eq!(superseded(&mut awaited, 1), [0; 0]);
        assert_eq!(superseded(&mut awaited, 2), [0; 0]);
        awaited.aborted(CheckpointId(2));
        assert_eq!(superseded(&mut awaited, 3), [0; 0], "the second has ended");
        assert_eq!(superseded(&mut awaited, 4), [1]);
        awaited.completed(CheckpointId(3));
        assert_eq!(superseded(&mut awaited, 5), [0; 0]);
    }
}
