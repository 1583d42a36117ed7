//! Writes the part of a layered snapshot that lists its base and the earlier changes.

use tidemill_model::checkpoint::StateHandle;

use super::{Error, SnapshotContent, StateSnapshotEntry};
use crate::engine::snapshot::{StateDataLocation, StateId, StateIndexEntry, ValueEncoding};

/// The layers of a written snapshot, on which a snapshot of changes can build.
#[derive(Debug, Clone, Default)]
pub(super) struct WrittenLayers {
    /// The snapshot's checkpoint. `None`: it is no periodic checkpoint.
    pub(super) checkpoint: Option<u64>,
    /// The handles of each layer, starting with the base.
    pub(super) handles: Vec<Vec<StateHandle>>,
}

impl WrittenLayers {
    /// Returns the layers below a snapshot, given those of the newest completed checkpoint. A full snapshot has none.
    ///
    /// # Errors
    /// Not all keyed states hold the changes since that checkpoint.
    pub(super) fn below(parts: &[StateSnapshotEntry], completed: Option<&Self>) -> Result<Self, Error> {
        let mut since = parts.iter().filter_map(|part| {
            if let SnapshotContent::Keyed(frozen) = &part.content { Some(frozen.changes_since()) } else { None }
        });
        if since.clone().all(|since| since.is_none()) {
            return Ok(Self::default());
        }
        completed.filter(|layers| since.all(|since| since == layers.checkpoint)).cloned().ok_or(Error::NoBase)
    }

    /// Builds the index entry for layers that follow a snapshot's `own` handles.
    pub(super) fn index(&self, own: usize) -> StateIndexEntry {
        let starts = self.handles.iter().scan(own, |next, layer| Some(std::mem::replace(next, *next + layer.len())));
        let content = StateDataLocation::Layers(starts.map(|start| u32::try_from(start).unwrap_or(u32::MAX)).collect());
        StateIndexEntry {
            id: StateId::layers(),
            types: Vec::new(),
            shape: None,
            digest: None,
            form: ValueEncoding::Wire,
            content,
        }
    }
}
