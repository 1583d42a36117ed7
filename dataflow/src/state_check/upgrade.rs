//! Checks that a changed program can take over a running job's state and output.

use std::collections::BTreeSet;
use std::sync::Arc;

use tidemill_model::execution::Failure;
use tidemill_model::job_graph::{JobGraph, JobVertex};
use tidemill_model::protocol::StateDifference;
use tidemill_model::savepoint::{SavepointRestore, UnclaimedStatePolicy};

use super::difference::WorstDifference;
use super::try_vertex;
use super::unclaimed::{
    check_claims, check_values, dropped_values, has_operator, is_auxiliary, is_of_program, refusal, unclaimed_states,
};
use crate::checkpoint::{
    OpenedSavepoint, RestoreSourceKind, RestoredSnapshots, StateMatch, StateName, checkpoint_failure,
};
use crate::flow::Flow;
use crate::sink::{holds_output, loss_without};
use crate::state::with_sample;
use crate::task::TaskSetup;

/// Tries a program on a checkpoint of the `running` job, like [`check_savepoint`](super::check_savepoint). Returns
/// `None` if both programs certainly have the same states and sinks, and so read each other's checkpoints.
///
/// # Errors
/// The program cannot restore the state, or the hand-over would lose output.
pub fn check_upgrade(
    flow: &Arc<Flow>,
    running: &JobGraph,
    sample: &SavepointRestore,
) -> Result<Option<StateDifference>, Failure> {
    let source = OpenedSavepoint::open(sample).map_err(|error| checkpoint_failure(&error))?;
    let mut difference = WorstDifference::default();
    for operator in check_removed_operators(&source, flow.graph(), sample.unclaimed)? {
        difference.add(format!("operator {operator} is removed"));
    }
    let old_sinks = sink_names(running);
    let new_sinks = sink_names(flow.graph());
    if old_sinks != new_sinks {
        difference.add(format!("the job ends in {new_sinks:?} instead of {old_sinks:?}"));
    }
    let mut losses = Vec::new();
    let mut notices = Vec::new();
    for vertex in &flow.graph().vertices {
        let (setup, changes) = with_sample(|| try_vertex(flow, vertex, &source, RestoreSourceKind::UpgradeSample));
        let setup = setup?;
        notices.extend(changes.removals());
        if sample.unclaimed == UnclaimedStatePolicy::Refuse {
            losses.extend(dropped_values(vertex, &changes));
        } else {
            notices.extend(changes.unexpected_losses());
        }
        match setup.as_ref().and_then(TaskSetup::restored) {
            Some(restored) => {
                compare_claims(vertex, running, restored, sample.unclaimed, changes.is_rewritten, &mut difference)?;
            }
            None => difference.add(format!("a function of {:?} panicked when its states were compared", vertex.name())),
        }
    }
    check_values(&losses)?;
    if let Some(difference) = difference.0.as_mut().filter(|_| !notices.is_empty()) {
        difference.reason = format!("{} ({})", difference.reason, notices.join("; "));
    }
    Ok(difference.0)
}

/// Notes where a vertex has not asked for exactly the stored states of its operators.
fn compare_claims(
    vertex: &JobVertex,
    running: &JobGraph,
    restored: &RestoredSnapshots,
    policy: UnclaimedStatePolicy,
    is_rewritten: bool,
    difference: &mut WorstDifference,
) -> Result<(), Failure> {
    let mut claims = restored.take_claims();
    claims.retain(|id, _| !id.is_dispensable());
    for (id, found) in &claims {
        // Most operators leave no state at the end of their input.
        let may_be_absent = has_operator(&running.vertices, &id.operator) && (is_auxiliary(id) || restored.finished());
        if *found != StateMatch::Absent || !may_be_absent {
            difference.add_state(id, *found, is_rewritten);
        }
    }
    for state in unclaimed_states(vertex, restored, &claims) {
        if holds_output(state) {
            return Err(refusal(format!(
                "cannot replace sink {:?} with another kind of sink: its uncommitted output would be lost; give the \
                 new sink another uid, and pass --allow-non-restored-state",
                state.id.operator
            )));
        }
        if is_of_program(state) {
            difference.add(format!("{} is discarded", StateName(state.id.clone())));
        }
    }
    if policy == UnclaimedStatePolicy::Refuse { check_claims(vertex, restored, &claims) } else { Ok(()) }
}

/// Checks the state of the operators that `graph` lacks. Returns the uids and names of those that have any.
///
/// # Errors
/// The policy forbids dropping that state, or it holds output that would be lost.
pub(crate) fn check_removed_operators(
    source: &OpenedSavepoint,
    graph: &JobGraph,
    policy: UnclaimedStatePolicy,
) -> Result<BTreeSet<String>, Failure> {
    let failed = |error| checkpoint_failure(&error);
    let mut unclaimed = BTreeSet::new();
    for old in &source.savepoint.vertices {
        let removed: Vec<_> =
            old.operators.iter().filter(|operator| !has_operator(&graph.vertices, &operator.uid)).collect();
        for subtask in old.subtasks.iter().filter(|_| !removed.is_empty()) {
            let snapshot = RestoredSnapshots::of_one(subtask.clone(), &source.storage).map_err(failed)?;
            for state in snapshot.entries().filter(|state| !state.id.is_dispensable()) {
                let Some(operator) = removed.iter().find(|operator| operator.uid == state.id.operator) else {
                    continue;
                };
                if let Some(reason) = loss_without(state, &snapshot).map_err(failed)? {
                    return Err(refusal(format!(
                        "cannot remove sink {:?}: {reason}; keep the sink and its uid in this upgrade",
                        operator.uid
                    )));
                }
                unclaimed.insert(format!("{:?} ({})", operator.uid, operator.name));
            }
        }
    }
    if unclaimed.is_empty() || policy == UnclaimedStatePolicy::Leave {
        return Ok(unclaimed);
    }
    Err(refusal(format!(
        "no operator takes the state of {}; restore the previous uids, or discard that state with \
         --allow-non-restored-state",
        Vec::from_iter(unclaimed).join(", ")
    )))
}

/// Lists the operators in which the graph ends. Sinks without state have no stable uids.
fn sink_names(graph: &JobGraph) -> Vec<&str> {
    let last = graph.vertices.iter().filter(|vertex| graph.edges.iter().all(|edge| edge.source != vertex.id));
    let mut names: Vec<_> = last.filter_map(|vertex| Some(vertex.operators.last()?.name.as_str())).collect();
    names.sort_unstable();
    names
}
