//! Tests of slot sharing.

use std::collections::{BTreeMap, BTreeSet};

use expect_test::expect;
use tidemill_model::execution::Schedule;
use tidemill_model::id::{AttemptNumber, JobVertexId, SubtaskIndex};
use tidemill_model::job_graph::{CoLocationGroup, JobGraph, JobVertex, SlotSharingGroup};
use tidemill_model::slot::SlotId;

use super::{double_up, slot_keys};
use crate::engine::fixture::{place_all, spec, task_manager};
use crate::engine::leader::slot_pool::{SlotPool, SlotRequestId, SlotWish};

/// Builds a graph of unconnected vertices, one for each group and parallelism.
fn graph(vertices: &[(&str, u32)]) -> JobGraph {
    let template = spec(5).graph.vertices[0].clone();
    let vertex = |(id, &(group, parallelism)): (u32, &(&str, u32))| JobVertex {
        id: JobVertexId(id),
        parallelism,
        slot_sharing_group: SlotSharingGroup(group.into()),
        ..template.clone()
    };
    JobGraph { vertices: (0..).zip(vertices).map(vertex).collect(), edges: vec![] }
}

/// Schedules the graph on a pool with `count` slots on each of task managers 1 to `hosts`.
fn schedule(graph: &JobGraph, hosts: u128, count: u32) -> Schedule {
    let mut pool = SlotPool::default();
    (1..=hosts).for_each(|n| pool.offer(task_manager(n).id, count));
    pool.request(spec(5).id, SlotRequestId(1), graph.slot_requirements(), SlotWish::default());
    let grants = pool.grant(|_| false);
    let locations = (1..=hosts).map(|n| (task_manager(n).id, task_manager(n))).collect();
    place_all(graph, AttemptNumber(0), &grants[0].slots, &locations)
}

/// Returns the groups and subtask indices in each slot.
fn tenants(graph: &JobGraph, schedule: &Schedule) -> BTreeMap<SlotId, BTreeSet<(SlotSharingGroup, SubtaskIndex)>> {
    let mut tenants: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    for (vertex, scheduled) in &schedule.attempts {
        let group = graph.vertex(vertex.vertex).unwrap().slot_sharing_group.clone();
        tenants.entry(scheduled.slot).or_default().insert((group, vertex.subtask));
    }
    tenants
}

#[test]
fn vertices_share_slots_only_within_their_sharing_group() {
    let graph = graph(&[("default", 1), ("wide", 3), ("default", 2), ("wide", 2)]);
    expect!["v0[0]#0@tm-1/0 v1[0]#0@tm-1/1 v1[1]#0@tm-2/1 v1[2]#0@tm-1/2 v2[0]#0@tm-1/0 v2[1]#0@tm-2/0 v3[0]#0@tm-1/1 v3[1]#0@tm-2/1"]
    .assert_eq(&schedule(&graph, 2, 3).to_string());
}

#[test]
fn one_task_manager_can_host_two_sharing_groups() {
    let graph = graph(&[("default", 2), ("wide", 1)]);
    let schedule = schedule(&graph, 1, 3);
    assert_eq!(schedule.to_string(), "v0[0]#0@tm-1/0 v0[1]#0@tm-1/1 v1[0]#0@tm-1/2");
    assert_eq!(schedule.task_managers.len(), 1);
}

#[test]
fn each_slot_holds_one_subtask_index_of_one_sharing_group() {
    for (first, second, third) in (1..=4).flat_map(|a| (1..=4).flat_map(move |b| (1..=4).map(move |c| (a, b, c)))) {
        let graph = graph(&[("default", first), ("wide", second), ("default", third)]);
        let schedule = schedule(&graph, 3, 3);
        assert_eq!(schedule.attempts.len(), graph.execution_vertices().count());
        let tenants = tenants(&graph, &schedule);
        assert!(tenants.values().all(|served| served.len() == 1), "{schedule}");
        let expected = usize::try_from(graph.slots_needed()).unwrap();
        assert_eq!(tenants.len(), expected, "members of one group share their slots: {schedule}");
    }
}

#[test]
fn co_located_subtasks_are_in_the_same_slot() {
    let mut graph = graph(&[("default", 2), ("wide", 3), ("wide", 3)]);
    for vertex in &mut graph.vertices[1..] {
        vertex.co_location_group = Some(CoLocationGroup("pair".into()));
    }
    assert_eq!(graph.validate(), Ok(()));
    let schedule = schedule(&graph, 2, 3);
    let slots = |vertex: u32| {
        let of_vertex = schedule.attempts.iter().filter(move |(id, _)| id.vertex == JobVertexId(vertex));
        of_vertex.map(|(_, scheduled)| scheduled.slot).collect::<Vec<_>>()
    };
    assert_eq!(slots(1), slots(2));
}

#[test]
fn doubling_up_gives_each_group_a_slot_of_its_own() {
    let keys = slot_keys(&graph(&[("a", 4), ("b", 2)]));
    let indexes = |count: usize| {
        let slots = (0..).map(|index| SlotId { task_manager: task_manager(1).id, index });
        let held = double_up(keys[..count].iter().cloned().zip(slots).collect(), &keys[count..], &BTreeSet::new());
        held.map(|held| held.values().map(|slot| slot.index).collect::<Vec<_>>())
    };
    assert_eq!(indexes(3), Ok(vec![0, 1, 0, 1, 2, 2]));
    assert_eq!([indexes(1), indexes(0)], [Err(1), Err(2)]);
}
