//! Restores the files that earlier subtasks were writing.

use bytes::Bytes;

use super::{
    EncodedOperatorState, Error, HandleByteRange, InProgressFileLocation, OpenedSubtaskSnapshot, RestoreSourceKind,
    RestoredSnapshots, StateDataLocation, StateId, ValueType, beyond,
};

pub(crate) struct RestoredInProgressFile<'a> {
    /// The state value that names the file.
    pub(crate) value: EncodedOperatorState,
    restored: &'a RestoredSnapshots,
    snapshot: &'a OpenedSubtaskSnapshot,
    id: &'a StateId,
    pieces: &'a [HandleByteRange],
}

impl RestoredInProgressFile<'_> {
    /// Returns whether the restoring job wrote the file, and so still has it.
    pub(crate) fn is_of_this_job(&self) -> bool {
        self.restored.origin() == RestoreSourceKind::Checkpoint
    }

    /// Reads one piece.
    pub(crate) fn piece(&self, index: usize) -> Result<Bytes, Error> {
        self.restored.read(self.snapshot, self.id, *self.pieces.get(index).ok_or_else(|| beyond(self.id))?)
    }

    /// Reads the file's text one piece at a time. Yields nothing if the snapshot relies on the job's own file.
    pub(crate) fn text(&self) -> impl Iterator<Item = Result<Bytes, Error>> {
        self.pieces.iter().map(|piece| self.restored.read(self.snapshot, self.id, *piece))
    }
}

impl RestoredSnapshots {
    /// Returns a state's file from each snapshot that this subtask inherits. Each file has one new owner.
    pub(crate) fn files<'a>(
        &'a self,
        id: &'a StateId,
        wanted: ValueType,
    ) -> Result<Vec<RestoredInProgressFile<'a>>, Error> {
        self.claim(id, wanted.expected())?;
        let mut files = Vec::new();
        for snapshot in self.snapshots.iter().filter(|snapshot| self.owns(snapshot)) {
            let pieces = match snapshot.content(id, wanted.expected())? {
                Some((_, StateDataLocation::File(InProgressFileLocation { pieces, .. }))) => pieces.as_slice(),
                Some(_) | None => &[],
            };
            let values = self.values_of(id, std::iter::once(snapshot))?;
            let file = |value| RestoredInProgressFile { value, restored: self, snapshot, id, pieces };
            files.extend(values.into_iter().map(file));
        }
        Ok(files)
    }
}
