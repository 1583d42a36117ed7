//! Finds the stored states that their operators no longer ask for.

use std::collections::BTreeMap;

use tidemill_model::job_graph::JobVertex;

use crate::checkpoint::{RestoredSnapshots, StateMatch};
use crate::engine::snapshot::{StateId, StateIndexEntry};
use crate::task::IN_FLIGHT;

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
pub(super) fn holds_data(state: &StateIndexEntry) -> bool {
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
