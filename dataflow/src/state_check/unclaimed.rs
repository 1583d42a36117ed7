//! Finds the stored states that their operators no longer ask for, and refuses to lose them without consent.

use std::collections::BTreeMap;

use tidemill_model::execution::{Failure, FailureKind};
use tidemill_model::job_graph::JobVertex;

use crate::checkpoint::{RestoredSnapshots, StateMatch};
use crate::engine::snapshot::{StateId, StateIndexEntry};
use crate::state::TypeChanges;
use crate::task::IN_FLIGHT;

/// Refuses a vertex that drops an input of a source, or does not ask for a state with data.
pub(super) fn check_claims(
    vertex: &JobVertex,
    restored: &RestoredSnapshots,
    claims: &BTreeMap<StateId, StateMatch>,
) -> Result<(), Failure> {
    if let Some((id, _)) = claims.iter().find(|(id, found)| **found == StateMatch::Discarded && !id.is_dispensable()) {
        return Err(refusal(format!(
            "cannot drop an input of source {:?}: a later version would miss its records, or find them late; name the \
             input again, or pass --allow-non-restored-state",
            id.operator
        )));
    }
    let Some(state) = unclaimed_states(vertex, restored, claims).find(|state| holds_data(state)) else { return Ok(()) };
    Err(refusal(format!(
        "cannot drop state {:?} of operator {:?}: the new program does not ask for it; restore the state's name and the \
         kind of operator, or discard the state with --allow-non-restored-state",
        state.id.name, state.id.operator
    )))
}

/// Describes the stored values that a vertex's types drop, other than plainly removed fields; `None` if there are none.
pub(super) fn dropped_values(vertex: &JobVertex, changes: &TypeChanges) -> Option<String> {
    changes.unexpected_losses().map(|lost| format!("{:?}: {lost}", vertex.name()))
}

/// Refuses a program for which [`dropped_values`] has found any loss.
pub(super) fn check_values(losses: &[String]) -> Result<(), Failure> {
    if losses.is_empty() {
        return Ok(());
    }
    let losses = losses.join(", and of ");
    Err(refusal(format!("cannot take over the state of {losses}; otherwise pass --allow-non-restored-state")))
}

pub(super) fn refusal(message: String) -> Failure {
    Failure::new(FailureKind::InvalidInput, message)
}

/// Lists the stored states of a vertex's operators that are missing from its `claims`.
pub(super) fn unclaimed_states<'a>(
    vertex: &JobVertex,
    restored: &'a RestoredSnapshots,
    claims: &BTreeMap<StateId, StateMatch>,
) -> impl Iterator<Item = &'a StateIndexEntry> {
    let own = restored.entries().filter(|state| has_operator(std::slice::from_ref(vertex), &state.id.operator));
    own.filter(|state| !claims.contains_key(&state.id))
}

/// Returns whether the program loses data if it does not ask for the state.
fn holds_data(state: &StateIndexEntry) -> bool {
    // Ended splits are only confirmed, and a gate takes its records in flight when it opens.
    is_of_program(state) && state.id.name != "ended splits" && !state.id.name.starts_with(IN_FLIGHT)
}

/// Returns whether a check would have asked for the state if the program still had it.
pub(super) fn is_of_program(state: &StateIndexEntry) -> bool {
    state.shape.is_some() || state.id.name == "function" || !is_auxiliary(&state.id)
}

/// Returns whether a state has a type of Tidemill's own, and is either stored only at times or not read by a check.
pub(super) fn is_auxiliary(id: &StateId) -> bool {
    match id.name.as_str() {
        "$broadcast" | "$event-timers" | "$processing-timers" => false,
        "function" | "dealt" | "open transactions" => true,
        name => name.starts_with('$'),
    }
}

pub(super) fn has_operator(vertices: &[JobVertex], uid: &str) -> bool {
    vertices.iter().flat_map(|vertex| &vertex.operators).any(|operator| operator.uid == uid)
}
