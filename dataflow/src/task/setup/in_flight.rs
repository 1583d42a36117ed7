//! Restores a subtask's in-flight data from an unaligned checkpoint.

use std::collections::BTreeMap;

use tidemill_model::execution::{Failure, FailureKind};

use super::TaskSetup;
use crate::checkpoint::{Error, RestoredSnapshots, StateName};
use crate::engine::in_flight::InFlightElements;
use crate::engine::snapshot::{StateId, ValueType};
use crate::network::{ChannelId, WireElement};
use crate::record;
use crate::task::context::IN_FLIGHT;

impl TaskSetup {
    /// Checks that in-flight data can reach its original consumers: the edges and parallelism must be unchanged.
    pub(super) fn check_in_flight(&self, restored: &RestoredSnapshots) -> Result<(), Error> {
        let edges = self.context.plan().input_edges(self.context.attempt().vertex.vertex);
        let known: Vec<StateId> = edges.map(|edge| self.context.in_flight_state(edge)).collect();
        for id in restored.states().filter(|id| id.name.starts_with(IN_FLIGHT)) {
            let reason = match restored.other_parallelism(id) {
                Some(before) => format!("the parallelism changed from {before} to {}", self.context.parallelism()),
                None if known.contains(id) => continue,
                None => "the program has no such edge any more".to_owned(),
            };
            return Err(Error::InFlight { state: StateName(id.clone()), reason });
        }
        Ok(())
    }

    /// Returns an edge's restored in-flight elements, by producer index. Each batch that this program has not
    /// written must pass `check`.
    pub(crate) fn restored_in_flight(
        &self,
        edge: u32,
        record_type: ValueType,
        check: fn(&[u8]) -> Result<(), record::Error>,
    ) -> Result<BTreeMap<u32, Vec<WireElement>>, Failure> {
        let id = self.context.in_flight_state(edge);
        let mut channels: BTreeMap<u32, Vec<WireElement>> = BTreeMap::new();
        for value in self.kept_values(&id, record_type)? {
            let elements = InFlightElements::decode(&value.bytes).map_err(|error| {
                let state = StateName(id.clone());
                self.context.restore_failure(&Error::Content { state, reason: error.to_string() })
            })?;
            for (ChannelId { from, .. }, element) in elements {
                if let WireElement::Batch(bytes) = &element
                    && self.foreign_read.is_some()
                {
                    check(bytes).map_err(|source| {
                        self.context.restore_failure(&Error::Record { state: StateName(id.clone()), source })
                    })?;
                }
                channels.entry(from.0).or_default().push(element);
            }
        }
        Ok(channels)
    }

    /// Builds the failure for in-flight data whose producer no longer exists.
    #[cold]
    pub(crate) fn gone_producer(&self, edge: u32, from: u32) -> Failure {
        let state = self.context.in_flight_state(edge);
        let reason = format!("the producer has no subtask {from} any more");
        let error = Error::InFlight { state: StateName(state), reason };
        self.context.failure(FailureKind::InvalidInput, None, format!("cannot restore from checkpoint: {error}"))
    }
}
