//! The logical data flow that a client submits: chains of operators and the edges between them.

mod error;
mod partitioning;
mod region;
mod slot_sharing;

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::id::{ExecutionVertexId, JobVertexId, SubtaskIndex};
use crate::key_group::MAX_PARALLELISM_LIMIT;

pub use error::Error;
pub use partitioning::Partitioning;
pub use slot_sharing::{CoLocationGroup, MAX_GROUP_NAME_BYTES, SlotRequirements, SlotSharingGroup};

/// Maximum number of vertices in a graph. It bounds the work that one submission can cause on a coordinator.
pub const MAX_VERTICES: usize = 10_000;

/// Maximum number of subtasks over all vertices, which take about ten megabytes and milliseconds to expand. A few
/// bytes could otherwise request hundreds of millions, which every replica would expand at each start.
pub const MAX_SUBTASKS: usize = 100_000;

/// Maximum sum of producer and consumer parallelism over all edges. It bounds the cost of computing a failover region.
/// A graph with `MAX_SUBTASKS` reaches it at five inputs per vertex.
pub const MAX_EDGE_ENDS: usize = 10 * MAX_SUBTASKS;

/// An operator's name and state identity.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OperatorDescriptor {
    /// Name in `info`, errors and metrics, such as `Map` or `Source: text file`.
    pub name: String,
    /// Stable id of the operator's state, set by the user or derived from the graph.
    pub uid: String,
}

/// A chain of operators that runs on one thread per subtask.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobVertex {
    /// Unique in the graph.
    pub id: JobVertexId,
    /// Upstream first; never empty.
    pub operators: Vec<OperatorDescriptor>,
    pub parallelism: u32,
    /// Number of key groups, which limits the parallelism after rescaling.
    pub max_parallelism: u32,
    /// Record types and other details of the operators, which let the fingerprint detect an executor with others.
    pub record_types: Vec<String>,
    pub slot_sharing_group: SlotSharingGroup,
    /// `None` if the vertex is not co-located.
    pub co_location_group: Option<CoLocationGroup>,
}

impl JobVertex {
    fn check_group_names(&self) -> Result<(), Error> {
        let co_location = self.co_location_group.as_ref().map(|group| &group.0);
        let usable = |name: &str| (1..=MAX_GROUP_NAME_BYTES).contains(&name.len()) && !name.contains(char::is_control);
        match co_location.into_iter().chain([&self.slot_sharing_group.0]).find(|name| !usable(name)) {
            Some(name) => Err(Error::GroupName { vertex: self.id, name: name.clone() }),
            None => Ok(()),
        }
    }
}

/// A link from one vertex to another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobEdge {
    pub source: JobVertexId,
    pub target: JobVertexId,
    pub partitioning: Partitioning,
}

/// A SHA-256 of the whole graph. Equal fingerprints show that two processes built the same graph.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Fingerprint(pub [u8; 32]);

impl fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(&self.0[..8]))
    }
}

impl fmt::Debug for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The submitted logical flow.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct JobGraph {
    /// The vertices, in the order in which the program made them.
    pub vertices: Vec<JobVertex>,
    /// The edges, in the order in which the program made them.
    pub edges: Vec<JobEdge>,
}

impl JobGraph {
    /// Checks the invariants that a coordinator relies on.
    ///
    /// # Errors
    ///
    /// Returns the first violation found.
    pub fn validate(&self) -> Result<(), Error> {
        if self.vertices.is_empty() {
            return Err(Error::Empty);
        }
        if self.vertices.len() > MAX_VERTICES {
            return Err(Error::TooManyVertices { count: self.vertices.len() });
        }
        let mut by_id = BTreeMap::new();
        for vertex in &self.vertices {
            let max_parallelism = vertex.max_parallelism.min(MAX_PARALLELISM_LIMIT);
            if vertex.parallelism == 0 || vertex.parallelism > max_parallelism {
                let parallelism = vertex.parallelism;
                return Err(Error::Parallelism { vertex: vertex.id, parallelism, max_parallelism });
            }
            if by_id.insert(vertex.id, vertex).is_some() {
                return Err(Error::DuplicateVertex { vertex: vertex.id });
            }
            vertex.check_group_names()?;
        }
        if self.subtask_count() > MAX_SUBTASKS {
            return Err(Error::TooManySubtasks { count: self.subtask_count() });
        }
        self.check_co_location()?;
        let mut edge_ends = 0;
        for edge in &self.edges {
            let find = |id| by_id.get(&id).ok_or(Error::UnknownVertex { vertex: id });
            let upstream = find(edge.source)?.parallelism;
            let downstream = find(edge.target)?.parallelism;
            if edge.partitioning == Partitioning::Forward && upstream != downstream {
                let source_vertex = edge.source;
                let target = edge.target;
                return Err(Error::ForwardMismatch { source_vertex, target, upstream, downstream });
            }
            edge_ends += upstream as usize + downstream as usize;
        }
        if edge_ends > MAX_EDGE_ENDS {
            return Err(Error::TooManyEdgeEnds { edges: self.edges.len(), count: edge_ends });
        }
        self.check_acyclic()
    }

    /// Checks that co-located vertices have the same slot sharing group and parallelism. That suffices, because
    /// subtask i of each vertex runs in its group's slot i.
    fn check_co_location(&self) -> Result<(), Error> {
        let mut firsts: BTreeMap<&CoLocationGroup, &JobVertex> = BTreeMap::new();
        for vertex in &self.vertices {
            let Some(group) = &vertex.co_location_group else { continue };
            let first = *firsts.entry(group).or_insert(vertex);
            if first.slot_sharing_group != vertex.slot_sharing_group {
                return Err(Error::CoLocationSharing {
                    group: group.clone(),
                    first: first.id,
                    first_sharing: first.slot_sharing_group.clone(),
                    second: vertex.id,
                    second_sharing: vertex.slot_sharing_group.clone(),
                });
            }
            if first.parallelism != vertex.parallelism {
                return Err(Error::CoLocationParallelism {
                    group: group.clone(),
                    first: first.id,
                    first_parallelism: first.parallelism,
                    second: vertex.id,
                    second_parallelism: vertex.parallelism,
                });
            }
        }
        Ok(())
    }

    /// Detects cycles with Kahn's algorithm. Vertices that remain unordered are on a cycle or downstream of it.
    fn check_acyclic(&self) -> Result<(), Error> {
        let mut inputs: BTreeMap<JobVertexId, usize> = self.vertices.iter().map(|vertex| (vertex.id, 0)).collect();
        let mut targets: BTreeMap<JobVertexId, Vec<JobVertexId>> = BTreeMap::new();
        for edge in &self.edges {
            *inputs.entry(edge.target).or_default() += 1;
            targets.entry(edge.source).or_default().push(edge.target);
        }
        let mut ready: Vec<JobVertexId> = inputs.iter().filter(|(_, count)| **count == 0).map(|(&id, _)| id).collect();
        while let Some(vertex) = ready.pop() {
            inputs.remove(&vertex);
            for target in targets.remove(&vertex).into_iter().flatten() {
                let Some(count) = inputs.get_mut(&target) else { continue };
                *count -= 1;
                if *count == 0 {
                    ready.push(target);
                }
            }
        }
        inputs.first_key_value().map_or(Ok(()), |(&vertex, _)| Err(Error::Cycle { vertex }))
    }

    #[must_use]
    pub fn vertex(&self, id: JobVertexId) -> Option<&JobVertex> {
        self.vertices.iter().find(|vertex| vertex.id == id)
    }

    /// Returns the parallelism of an edge's producer and consumer, or `None` if either vertex is missing.
    #[must_use]
    pub fn edge_parallelism(&self, edge: &JobEdge) -> Option<(u32, u32)> {
        Some((self.vertex(edge.source)?.parallelism, self.vertex(edge.target)?.parallelism))
    }

    #[must_use]
    pub fn subtask_count(&self) -> usize {
        self.vertices.iter().map(|vertex| vertex.parallelism as usize).sum()
    }

    /// Returns all subtasks, vertex by vertex.
    pub fn execution_vertices(&self) -> impl Iterator<Item = ExecutionVertexId> + '_ {
        self.vertices.iter().flat_map(|vertex| {
            (0..vertex.parallelism).map(|index| ExecutionVertexId { vertex: vertex.id, subtask: SubtaskIndex(index) })
        })
    }

    /// Returns each slot sharing group's slot count: its largest parallelism, because subtask i runs in slot i.
    #[must_use]
    pub fn slot_requirements(&self) -> SlotRequirements {
        let mut requirements = SlotRequirements::default();
        for vertex in &self.vertices {
            let count = requirements.0.entry(vertex.slot_sharing_group.clone()).or_default();
            *count = vertex.parallelism.max(*count);
        }
        requirements
    }

    /// Returns the total slot count of all slot sharing groups.
    #[must_use]
    pub fn slots_needed(&self) -> u32 {
        self.slot_requirements().total()
    }

    #[must_use]
    pub fn fingerprint(&self) -> Fingerprint {
        let mut hasher = Sha256::new();
        let mut field = |text: &str| {
            hasher.update(u64::try_from(text.len()).expect("usize fits u64").to_le_bytes());
            hasher.update(text.as_bytes());
        };
        for vertex in &self.vertices {
            field(&format!("{} {} {}", vertex.id, vertex.parallelism, vertex.max_parallelism));
            for operator in &vertex.operators {
                field(&operator.name);
                field(&operator.uid);
            }
            for record_type in &vertex.record_types {
                field(record_type);
            }
            field(&vertex.slot_sharing_group.0);
            // An empty name is invalid, so it can represent `None`.
            field(vertex.co_location_group.as_ref().map_or("", |group| &group.0));
        }
        for edge in &self.edges {
            field(&format!("{} -> {} {}", edge.source, edge.target, edge.partitioning));
        }
        Fingerprint(hasher.finalize().into())
    }
}

impl fmt::Display for JobGraph {
    /// Formats each vertex and its inputs on one line, for `tidemill info`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for vertex in &self.vertices {
            write!(f, "{}: {} (parallelism {}", vertex.id, vertex.name(), vertex.parallelism)?;
            if !vertex.slot_sharing_group.is_default() {
                write!(f, ", slot sharing group {}", vertex.slot_sharing_group)?;
            }
            if let Some(group) = &vertex.co_location_group {
                write!(f, ", co-location group {group}")?;
            }
            f.write_str(")")?;
            for edge in self.edges.iter().filter(|edge| edge.target == vertex.id) {
                write!(f, " <- {} {}", edge.partitioning, edge.source)?;
            }
            writeln!(f)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
