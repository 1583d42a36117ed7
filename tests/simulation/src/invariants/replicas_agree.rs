//! Replicas that have applied the same entries have the same state, and every replica applies the same entry at an index.

use std::collections::BTreeMap;

use tidemill_coordinator::engine::replicated::{ClusterState, Command, Response};
use tidemill_model::id::NodeId;

use crate::sim::fact::ObservedEvent;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    #[error("node {node} applied {second} at index {index}, where {first} had been applied")]
    Entries { node: NodeId, index: u64, first: String, second: String },
    #[error("node {node} answered index {index} with {second:?}, another one with {first:?}")]
    Answers { node: NodeId, index: u64, first: Box<Response>, second: Box<Response> },
    #[error("at index {index} node {one} has {state_of_one:?}, node {other} has {state_of_other:?}")]
    States {
        index: u64,
        one: NodeId,
        other: NodeId,
        state_of_one: Box<ClusterState>,
        state_of_other: Box<ClusterState>,
    },
}

/// The term, command and response first applied at each index.
#[derive(Debug, Default)]
pub(crate) struct ReplicaAgreementInvariant {
    applied: BTreeMap<u64, (u64, Command, Response)>,
}

impl ReplicaAgreementInvariant {
    pub(super) fn observe(&mut self, fact: &ObservedEvent<'_>) -> Result<(), Violation> {
        let ObservedEvent::Applied { node, index, term, command, response, .. } = fact else { return Ok(()) };
        let Some((known_term, known, answer)) = self.applied.get(index) else {
            self.applied.insert(*index, (*term, (*command).clone(), (*response).clone()));
            return Ok(());
        };
        if known_term != term || known != *command {
            let first = format!("{known} (term {known_term})");
            let second = format!("{command} (term {term})");
            return Err(Violation::Entries { node: *node, index: *index, first, second });
        }
        if answer != *response {
            let first = Box::new(answer.clone());
            let second = Box::new((*response).clone());
            return Err(Violation::Answers { node: *node, index: *index, first, second });
        }
        Ok(())
    }
}

/// Compares two replicas at one index.
pub(crate) fn compare(
    one: NodeId,
    other: NodeId,
    index: u64,
    state_of_one: &ClusterState,
    state_of_other: &ClusterState,
) -> Result<(), Violation> {
    if state_of_one == state_of_other {
        return Ok(());
    }
    let state_of_one = Box::new(state_of_one.clone());
    let state_of_other = Box::new(state_of_other.clone());
    Err(Violation::States { index, one, other, state_of_one, state_of_other })
}
