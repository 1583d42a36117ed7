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

/// Returns the slots that a graph needs.
pub(crate) fn slot_keys(graph: &JobGraph) -> Vec<SlotKey> {
    let keys = |(group, count): (SlotSharingGroup, u32)| (0..count).map(move |index| (group.clone(), index));
    graph.slot_requirements().0.into_iter().flat_map(keys).collect()
}

/// Adds each `missing` key to the least used slot of its slot sharing group. A group without a slot takes one from the
/// largest group, except for `busy` slots.
///
/// # Errors
///
/// Returns the number of groups that get no slot.
pub(crate) fn double_up(mut held: HeldSlots, missing: &[SlotKey], busy: &BTreeSet<SlotId>) -> Result<HeldSlots, usize> {
    let keys: Vec<SlotKey> = held.keys().chain(missing).cloned().collect();
    let mut groups: BTreeMap<&SlotSharingGroup, BTreeMap<SlotId, usize>> = BTreeMap::new();
    for key in &keys {
        let uses = groups.entry(&key.0).or_default();
        held.get(key).into_iter().for_each(|slot| *uses.entry(*slot).or_default() += 1);
    }
    let empty: Vec<_> = groups.iter().filter(|(_, uses)| uses.is_empty()).map(|(group, _)| *group).collect();
    for (served, group) in empty.iter().enumerate() {
        let donors = groups.values_mut().filter(|uses| uses.len() > 1);
        let offers = donors.filter_map(|uses| Some((*uses.keys().rfind(|slot| !busy.contains(slot))?, uses)));
        let (slot, donor) = offers.max_by_key(|(_, uses)| uses.len()).ok_or(empty.len() - served)?;
        donor.remove(&slot);
        held.retain(|_, other| *other != slot);
        groups.entry(group).or_default().insert(slot, 0);
    }
    for key in &keys {
        if !held.contains_key(key)
            && let Some((slot, uses)) = groups.entry(&key.0).or_default().iter_mut().min_by_key(|(_, uses)| **uses)
        {
            *uses += 1;
            held.insert(key.clone(), *slot);
        }
    }
    Ok(held)
}
