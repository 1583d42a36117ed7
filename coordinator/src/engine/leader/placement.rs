//! Assigns subtasks to slots.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use tidemill_model::execution::{Schedule, ScheduledAttempt, TaskManagerLocation};
use tidemill_model::id::{AttemptNumber, ExecutionVertexId, SubtaskIndex, TaskManagerId};
use tidemill_model::job_graph::{JobGraph, SlotSharingGroup};
use tidemill_model::slot::SlotId;

/// Identifies a job's slot by slot sharing group and index.
pub(crate) type SlotKey = (SlotSharingGroup, u32);

/// The slots that a job holds.
pub(crate) type HeldSlots = BTreeMap<SlotKey, SlotId>;

/// Places each awaiting subtask i in slot i of its slot sharing group. A record that is not repartitioned therefore
/// stays in its slot.
///
/// Co-location holds by construction, because co-located vertices have the same slot sharing group and parallelism
/// ([`JobGraph::validate`]).
///
/// `held` must contain each awaiting subtask's slot, and `locations` each slot's task manager.
pub(crate) fn place(
    graph: &JobGraph,
    attempt: AttemptNumber,
    awaiting: &BTreeSet<ExecutionVertexId>,
    held: &HeldSlots,
    locations: &BTreeMap<TaskManagerId, TaskManagerLocation>,
) -> Schedule {
    let mut schedule = Schedule::default();
    for vertex in &graph.vertices {
        for index in 0..vertex.parallelism {
            let id = ExecutionVertexId { vertex: vertex.id, subtask: SubtaskIndex(index) };
            let slot = held.get(&(vertex.slot_sharing_group.clone(), index)).filter(|_| awaiting.contains(&id));
            if let Some(&slot) = slot {
                schedule.attempts.insert(id, ScheduledAttempt { attempt, slot });
                let location = locations.get(&slot.task_manager);
                schedule.task_managers.extend(location.map(|location| (slot.task_manager, location.clone())));
            }
        }
    }
    schedule
}
