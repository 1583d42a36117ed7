//! An unaligned snapshot that is still collecting in-flight data.

use std::collections::BTreeMap;

use tidemill_model::mutant::{self, Mutant};

use super::element::{Element, RecordType};
use crate::checkpoint::{SnapshotContent, StateSnapshotEntry};
use crate::engine::in_flight::InFlightElements;
use crate::network::ChannelId;
use crate::task::TaskContext;

/// Limit on one subtask's in-flight data. Channels hold less; the data exceeds their capacity only while a producer
/// keeps sending without reaching its snapshot.
const IN_FLIGHT_BYTES_MAX: usize = 256 * 1024 * 1024;

/// The operators' state in an unaligned snapshot, and the in-flight data received since.
pub(super) struct UnalignedSnapshot {
    checkpoint: u64,
    parts: Vec<StateSnapshotEntry>,
    record_type: RecordType,
    /// In-flight data by edge.
    in_flight: BTreeMap<u32, InFlightElements>,
}

impl UnalignedSnapshot {
    pub(super) fn new(checkpoint: u64, parts: Vec<StateSnapshotEntry>, record_type: RecordType) -> Self {
        Self { checkpoint, parts, record_type, in_flight: BTreeMap::new() }
    }

    pub(super) fn checkpoint(&self) -> u64 {
        self.checkpoint
    }

    /// Copies an in-flight element into the snapshot.
    ///
    /// # Errors
    /// Encoding fails or the size limit is exceeded. The error is the reason for declining.
    pub(super) fn keep(&mut self, channel: ChannelId, element: &Element) -> Result<(), String> {
        for kept in element.kept(self.record_type).map_err(|error| error.to_string())? {
            self.in_flight.entry(channel.edge).or_default().push(channel, kept).map_err(|error| error.to_string())?;
        }
        if self.in_flight.values().map(InFlightElements::len).sum::<usize>() > IN_FLIGHT_BYTES_MAX {
            return Err(format!("in-flight data exceeded {IN_FLIGHT_BYTES_MAX} bytes before all barriers arrived"));
        }
        Ok(())
    }

    /// Submits the snapshot to the writer, after all barriers have arrived.
    pub(super) fn leave(self, context: &TaskContext) {
        let Self { checkpoint, mut parts, record_type, in_flight } = self;
        for (edge, in_flight) in in_flight {
            if mutant::active(Mutant::InFlightForgotten) {
                continue;
            }
            let id = context.in_flight_state(edge);
            let content = SnapshotContent::InFlight(in_flight.into_bytes());
            parts.push(StateSnapshotEntry::new(id, record_type.stored.expected(), content));
        }
        context.leave_snapshot(checkpoint, parts);
    }
}
