//! Restores the logs of spilled panes.

use tidemill_model::checkpoint::StateHandle;
use tidemill_model::key_group::KeyGroupRange;

use super::{Error, OpenedSubtaskSnapshot, RestoredSnapshots, StateName, beyond, read};
use crate::engine::snapshot::{ExpectedStateType, SpilledLogLocation, StateDataLocation, StateId};
use crate::state::spill::{LogPiece, SpillBudget, SpillLog};

/// A log of an earlier subtask, which may have had further key groups.
pub(crate) struct RestoredLog<'a> {
    pub(crate) location: &'a SpilledLogLocation,
    restored: &'a RestoredSnapshots,
    snapshot: &'a OpenedSubtaskSnapshot,
}

impl RestoredLog<'_> {
    /// Lists each piece's range in the log, and its handle. That is `None` if the index is damaged.
    fn pieces(&self) -> impl Iterator<Item = (std::ops::Range<u64>, Option<StateHandle>)> {
        self.location.pieces.iter().scan(0u64, |start, piece| {
            let range = *start..start.saturating_add(piece.length);
            *start = range.end;
            Some((range, self.snapshot.handles.get(piece.handle as usize).and_then(|whole| piece.within(whole))))
        })
    }

    /// Copies the bytes that `local` lacks, or links them in this machine's copies.
    pub(crate) fn copy_to(&self, local: &mut SpillLog, budget: &SpillBudget, id: &StateId) -> Result<(), Error> {
        let copied = local.origin.map_or(0, |(_, copied)| copied);
        for (range, handle) in self.pieces().filter(|(range, _)| range.end > copied) {
            let handle = handle.ok_or_else(|| beyond(id))?;
            if let StateHandle::File { path, offset, length, .. } = &handle
                && range.start >= copied
                && let Some(copy) =
                    self.restored.storage.local_copy().and_then(|copies| Some((copies.find(path)?, copies.clone())))
                && local.link(copy, *offset..offset.saturating_add(*length), budget)
            {
                continue;
            }
            let bytes = read(&self.restored.storage, &handle)?;
            let known = usize::try_from(copied.saturating_sub(range.start)).unwrap_or(usize::MAX);
            local.copy(bytes.get(known..).ok_or_else(|| beyond(id))?, budget)?;
        }
        Ok(())
    }

    /// Names the pieces, to which the job's next checkpoint may refer.
    pub(crate) fn named_pieces(&self) -> impl Iterator<Item = (String, StateHandle)> {
        self.pieces().filter_map(|(range, handle)| Some((LogPiece::name_of(self.location.id, &range), handle?)))
    }
}

impl RestoredSnapshots {
    /// Returns the logs of the earlier subtasks that had some key groups of `range`. Each layer lists all logs.
    ///
    /// # Errors
    /// The types of the spilled entries or records have changed.
    pub(crate) fn spilled_logs(
        &self,
        id: &StateId,
        wanted: ExpectedStateType<'_>,
        (range, max_parallelism): (&KeyGroupRange, u32),
    ) -> Result<Vec<RestoredLog<'_>>, Error> {
        let mut logs = Vec::new();
        for snapshot in &self.snapshots {
            let Some(state) = snapshot.index.state(id) else { continue };
            let StateDataLocation::Spilled(locations) = &state.content else { return Err(beyond(id)) };
            if self.claim(id, wanted).is_err() {
                return Err(Error::SpilledTypes { state: StateName(id.clone()), types: state.types.clone() });
            }
            if snapshot.overlap(range, max_parallelism).is_some() && !self.origin.is_sample() {
                logs.extend(locations.iter().map(|location| RestoredLog { location, restored: self, snapshot }));
            }
        }
        Ok(logs)
    }
}
