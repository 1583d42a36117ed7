//! Checkpoints the logs of spilled panes piece by piece. Each piece is written once, and later checkpoints refer to it.

use std::collections::BTreeMap;

use tidemill_model::checkpoint::StateHandle;

use super::Error;
use super::file::{CheckpointFile, CheckpointFileRange, SubtaskByteRange, join};
use crate::engine::snapshot::{HandleByteRange, SpilledLogLocation, StateDataLocation};
use crate::state::SpilledPaneLogs;

/// Writes the pieces that `known` lacks, and adds all pieces to `handles` and `kept`.
///
/// New pieces get their own `file`. The checkpoint's common file would be retained with them, although the next
/// checkpoint replaces most of it.
pub(super) async fn keep(
    logs: &SpilledPaneLogs,
    (known, kept): (Option<&BTreeMap<String, CheckpointFileRange>>, &mut BTreeMap<String, CheckpointFileRange>),
    mut file: CheckpointFile,
    handles: &mut Vec<StateHandle>,
) -> Result<StateDataLocation, Error> {
    let mut locations = Vec::new();
    for (pane, log) in logs.panes.iter().flat_map(|(pane, logs)| logs.iter().map(move |log| (*pane, log))) {
        let mut pieces = Vec::new();
        for piece in log.pieces() {
            let name = piece.name();
            let place = match known.and_then(|known| known.get(&name)) {
                Some(place) => place.clone(),
                None => SubtaskByteRange::write_whole(piece.read()?, &mut file).await?,
            };
            let (length, checksum) = (place.length, place.checksum);
            let offset = join(handles, place.clone(), true);
            let handle = u32::try_from(handles.len()).unwrap_or(u32::MAX);
            pieces.push(HandleByteRange { handle, offset, length, checksum });
            kept.insert(name, place);
        }
        let progress = logs.progress;
        locations.push(SpilledLogLocation {
            id: log.id,
            pane,
            layout: progress.layout,
            passed: progress.passed,
            pieces,
        });
    }
    file.finish().await?;
    Ok(StateDataLocation::Spilled(locations))
}
