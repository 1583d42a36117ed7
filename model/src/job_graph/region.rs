//! Failover regions: subtasks that exchange records fail and are replaced together.

use std::collections::{BTreeMap, BTreeSet};

use super::JobGraph;
use crate::id::{ExecutionVertexId, JobVertexId, SubtaskIndex};

impl JobGraph {
    /// Returns all subtasks in the failover regions of `failed`, including `failed` itself.
    ///
    /// Every exchange is pipelined, so a failover region is a connected component of the subtask graph.
    #[must_use]
    pub fn regions_of(&self, failed: &BTreeSet<ExecutionVertexId>) -> BTreeSet<ExecutionVertexId> {
        let neighbours = self.neighbours();
        let mut tied = BTreeSet::new();
        let mut open: Vec<ExecutionVertexId> = failed.iter().copied().collect();
        while let Some(vertex) = open.pop() {
            if tied.insert(vertex) {
                open.extend(neighbours.get(&vertex).into_iter().flatten().filter(|next| !tied.contains(*next)));
            }
        }
        tied
    }

    /// Builds the adjacency lists of subtasks. An all-to-all edge adds only enough links for connectivity, so the size
    /// stays linear in subtasks and edges.
    fn neighbours(&self) -> BTreeMap<ExecutionVertexId, Vec<ExecutionVertexId>> {
        let mut neighbours: BTreeMap<ExecutionVertexId, Vec<ExecutionVertexId>> = BTreeMap::new();
        let mut tie = |one: ExecutionVertexId, other: ExecutionVertexId| {
            neighbours.entry(one).or_default().push(other);
            neighbours.entry(other).or_default().push(one);
        };
        let parallelism: BTreeMap<JobVertexId, u32> =
            self.vertices.iter().map(|vertex| (vertex.id, vertex.parallelism)).collect();
        for edge in &self.edges {
            let ends = (parallelism.get(&edge.source), parallelism.get(&edge.target));
            let (Some(&upstream), Some(&downstream)) = ends else { continue };
            let source = |subtask| ExecutionVertexId { vertex: edge.source, subtask: SubtaskIndex(subtask) };
            let target = |subtask| ExecutionVertexId { vertex: edge.target, subtask: SubtaskIndex(subtask) };
            for from in 0..upstream {
                let consumers = edge.partitioning.consumers(SubtaskIndex(from), upstream, downstream);
                if from > 0 && consumers == (0..downstream) && downstream > 0 {
                    // Subtask 0 already connects all consumers.
                    tie(source(from), target(0));
                } else {
                    consumers.for_each(|to| tie(source(from), target(to)));
                }
            }
        }
        neighbours
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::job_graph::{JobEdge, JobVertex, OperatorDescriptor, Partitioning, SlotSharingGroup};

    fn graph(parallelism: &[u32], edges: &[(u32, u32, Partitioning)]) -> JobGraph {
        let vertex = |(id, &parallelism): (u32, &u32)| JobVertex {
            id: JobVertexId(id),
            operators: vec![OperatorDescriptor { name: "o".into(), uid: "o".into() }],
            parallelism,
            max_parallelism: 128,
            record_types: vec![],
            slot_sharing_group: SlotSharingGroup::default(),
            co_location_group: None,
        };
        let edge = |&(source, target, partitioning): &(u32, u32, Partitioning)| JobEdge {
            source: JobVertexId(source),
            target: JobVertexId(target),
            partitioning,
        };
        JobGraph { vertices: (0..).zip(parallelism).map(vertex).collect(), edges: edges.iter().map(edge).collect() }
    }

    fn region(graph: &JobGraph, vertex: u32, subtask: u32) -> String {
        let id = ExecutionVertexId { vertex: JobVertexId(vertex), subtask: SubtaskIndex(subtask) };
        let names: Vec<String> = graph.regions_of(&BTreeSet::from([id])).iter().map(ToString::to_string).collect();
        names.join(" ")
    }

    #[test]
    fn forward_only_subtasks_form_separate_regions() {
        let graph = graph(&[3, 3], &[(0, 1, Partitioning::Forward)]);
        assert_eq!(region(&graph, 0, 1), "v0[1] v1[1]");
        assert_eq!(region(&graph, 1, 2), "v0[2] v1[2]");
    }

    #[test]
    fn repartitioning_forms_one_region() {
        for partitioning in [Partitioning::Hash, Partitioning::Broadcast, Partitioning::Global, Partitioning::Custom] {
            let graph = graph(&[2, 3, 1], &[(0, 1, partitioning)]);
            assert_eq!(region(&graph, 0, 1), "v0[0] v0[1] v1[0] v1[1] v1[2]", "{partitioning}");
            assert_eq!(region(&graph, 1, 2), "v0[0] v0[1] v1[0] v1[1] v1[2]", "{partitioning}");
            assert_eq!(region(&graph, 2, 0), "v2[0]");
        }
    }

    #[test]
    fn rescale_joins_only_connected_subtasks_into_regions() {
        let graph = graph(&[2, 4], &[(0, 1, Partitioning::Rescale)]);
        assert_eq!(region(&graph, 1, 3), "v0[1] v1[2] v1[3]");
    }

    #[test]
    fn unconnected_parts_form_separate_regions() {
        let graph = graph(&[2, 2, 1], &[(0, 1, Partitioning::Hash)]);
        assert_eq!(region(&graph, 2, 0), "v2[0]");
        let both = [(0, 0), (2, 0)]
            .map(|(vertex, subtask)| ExecutionVertexId { vertex: JobVertexId(vertex), subtask: SubtaskIndex(subtask) });
        assert_eq!(graph.regions_of(&both.into()).len(), 5);
    }
}
