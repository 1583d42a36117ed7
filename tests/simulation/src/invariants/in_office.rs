//! Guarantee `one-leader`, at apply: a command takes effect only if its epoch is current.

use std::collections::BTreeMap;

use tidemill_coordinator::engine::replicated::{CommandBody, Response};
use tidemill_model::id::{LeaderEpoch, NodeId};

use crate::sim::fact::ObservedEvent;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    #[error("{command} at index {index} was answered {response:?} although epoch {current} had begun")]
    Accepted { command: String, index: u64, response: Response, current: LeaderEpoch },
    #[error("{command} at index {index} was refused, and changed the state")]
    Changed { command: String, index: u64 },
}

/// Each replica's last applied index and current epoch.
#[derive(Debug, Default)]
pub(crate) struct CurrentEpochInvariant {
    current: BTreeMap<NodeId, (u64, LeaderEpoch)>,
}

impl CurrentEpochInvariant {
    pub(super) fn observe(&mut self, fact: &ObservedEvent<'_>) -> Result<(), Violation> {
        let ObservedEvent::Applied { node, index, term, command, response, before, after } = fact else {
            return Ok(());
        };
        let (last, current) = self.current.entry(*node).or_default();
        if index < last {
            // The replica restarted and replays the log from the beginning.
            *current = LeaderEpoch::default();
        }
        *last = *index;
        if let CommandBody::LeaderStarted { term: elected, .. } = &command.body {
            if elected == term {
                *current = LeaderEpoch(*index);
            }
            return Ok(());
        }
        let stale = matches!(response, Response::Stale { .. });
        if command.epoch != *current && !stale {
            let command = command.to_string();
            let response = (*response).clone();
            return Err(Violation::Accepted { command, index: *index, response, current: *current });
        }
        if stale && before != after {
            return Err(Violation::Changed { command: command.to_string(), index: *index });
        }
        Ok(())
    }
}
