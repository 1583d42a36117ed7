//! Validation errors of a job graph.

use super::{CoLocationGroup, MAX_EDGE_ENDS, MAX_GROUP_NAME_BYTES, MAX_SUBTASKS, MAX_VERTICES, SlotSharingGroup};
use crate::id::JobVertexId;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("invalid job graph: no vertices; add a source and a sink before execute()")]
    Empty,
    #[error("invalid job graph: {count} vertices, at most {MAX_VERTICES} are allowed")]
    TooManyVertices { count: usize },
    #[error(
        "invalid job graph: {count} subtasks over all vertices, at most {MAX_SUBTASKS} are allowed; lower the \
         parallelism or divide the job"
    )]
    TooManySubtasks { count: usize },
    /// Too many edges for their parallelism.
    #[error(
        "invalid job graph: {edges} edges join {count} subtasks, at most {MAX_EDGE_ENDS} are allowed; lower the \
         parallelism, join fewer streams, or divide the job"
    )]
    TooManyEdgeEnds {
        edges: usize,
        /// Sum of producer and consumer parallelism over all edges.
        count: usize,
    },
    #[error("invalid job graph: vertex {vertex} occurs twice")]
    DuplicateVertex { vertex: JobVertexId },
    #[error(
        "invalid job graph: vertex {vertex} has parallelism {parallelism}, allowed are 1 to {max_parallelism} \
         (pipeline.max-parallelism, if it is set)"
    )]
    Parallelism { vertex: JobVertexId, parallelism: u32, max_parallelism: u32 },
    #[error("invalid job graph: an edge names vertex {vertex}, which does not exist")]
    UnknownVertex { vertex: JobVertexId },
    #[error("invalid job graph: vertex {vertex} is reachable from itself; a data flow has no cycles")]
    Cycle {
        /// A vertex on the cycle or downstream of it.
        vertex: JobVertexId,
    },
    /// A one-to-one edge between vertices of different parallelism.
    #[error(
        "invalid job graph: the forward edge {source_vertex} -> {target} needs equal parallelism, but has \
         {upstream} and {downstream}"
    )]
    ForwardMismatch { source_vertex: JobVertexId, target: JobVertexId, upstream: u32, downstream: u32 },
    #[error(
        "invalid job graph: vertex {vertex} is in a group named {name:?}; a name has 1 to {MAX_GROUP_NAME_BYTES} \
         bytes and no control characters"
    )]
    GroupName { vertex: JobVertexId, name: String },
    #[error(
        "invalid job graph: vertices {first} and {second} are co-located by {group}, but their slot sharing groups \
         are {first_sharing} and {second_sharing}; put both into one"
    )]
    CoLocationSharing {
        group: CoLocationGroup,
        first: JobVertexId,
        first_sharing: SlotSharingGroup,
        second: JobVertexId,
        second_sharing: SlotSharingGroup,
    },
    #[error(
        "invalid job graph: vertices {first} and {second} are co-located by {group}, but their parallelism is \
         {first_parallelism} and {second_parallelism}; give both the same"
    )]
    CoLocationParallelism {
        group: CoLocationGroup,
        first: JobVertexId,
        first_parallelism: u32,
        second: JobVertexId,
        second_parallelism: u32,
    },
}
