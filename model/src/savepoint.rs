//! Savepoints: what a job can be started from that is not the one that left it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::checkpoint::SubtaskState;
use crate::id::{CheckpointId, ExecutionVertexId, JobId, SubtaskIndex};
use crate::job_graph::{JobGraph, JobVertex, OperatorDescriptor};
use crate::time::Timestamp;

/// The file in which a savepoint, and a completed checkpoint, says of itself what it is.
pub const METADATA: &str = "_metadata";

/// Where a completed checkpoint describes itself, in the job's folder of the checkpoint storage.
#[must_use]
pub fn description(checkpoint: CheckpointId) -> String {
    format!("{checkpoint}/{METADATA}")
}

/// What a new job is to start from (`execution.state-recovery.*`).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavepointRestore {
    /// The savepoint's folder, as a URL or an absolute path.
    pub path: String,
    /// What becomes of state whose operator the program does not have.
    pub unclaimed: UnclaimedState,
}

/// What becomes of state in a savepoint whose operator the program does not have.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub enum UnclaimedState {
    /// The job is refused: it may have been renamed by mistake.
    #[default]
    Refuse,
    /// It is left behind.
    Leave,
}

/// What a savepoint says of itself. Its files lie in its own folder, so that it can be moved.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Savepoint {
    /// The job that it was taken of.
    pub job: JobId,
    /// That job's name.
    pub name: String,
    /// The checkpoint that it is a copy of.
    pub checkpoint: CheckpointId,
    /// When that was committed.
    pub completed: Timestamp,
    /// The state, chain by chain.
    pub vertices: Vec<SavepointVertex>,
}

/// The state of one chain of operators.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavepointVertex {
    /// The operators; state is found by their uids, whatever chains the new program makes of them.
    pub operators: Vec<OperatorDescriptor>,
    /// Among how many key groups keys are distributed.
    pub max_parallelism: u32,
    /// The state of each sub-task.
    pub subtasks: Vec<SubtaskState>,
}

impl Savepoint {
    /// A completed checkpoint of a job, described so that it can be read without the job's graph.
    #[must_use]
    pub fn describe(
        (job, name, graph): (JobId, &str, &JobGraph),
        (checkpoint, completed): (CheckpointId, Timestamp),
        states: &BTreeMap<ExecutionVertexId, SubtaskState>,
    ) -> Self {
        let vertex = |vertex: &JobVertex| SavepointVertex {
            operators: vertex.operators.clone(),
            max_parallelism: vertex.max_parallelism,
            subtasks: subtasks(vertex).map(|subtask| states.get(&subtask).cloned().unwrap_or_default()).collect(),
        };
        let vertices = graph.vertices.iter().map(vertex).collect();
        Self { job, name: name.to_owned(), checkpoint, completed, vertices }
    }

    /// The state of each sub-task of the graph that it was described with; none: it is another graph.
    #[must_use]
    pub fn states(&self, graph: &JobGraph) -> Option<BTreeMap<ExecutionVertexId, SubtaskState>> {
        let mut states = BTreeMap::new();
        for (vertex, described) in graph.vertices.iter().zip(&self.vertices) {
            if vertex.operators != described.operators || subtasks(vertex).count() != described.subtasks.len() {
                return None;
            }
            states.extend(subtasks(vertex).zip(described.subtasks.iter().cloned()));
        }
        (graph.vertices.len() == self.vertices.len()).then_some(states)
    }

    /// The chains that have one of these operators.
    pub fn of<'a>(&'a self, operators: &'a [OperatorDescriptor]) -> impl Iterator<Item = &'a SavepointVertex> {
        let has = |vertex: &&SavepointVertex| {
            vertex.operators.iter().any(|old| operators.iter().any(|new| new.uid == old.uid))
        };
        self.vertices.iter().filter(has)
    }
}

fn subtasks(vertex: &JobVertex) -> impl Iterator<Item = ExecutionVertexId> + use<> {
    let parallelism = vertex.parallelism;
    let vertex = vertex.id;
    (0..parallelism).map(move |index| ExecutionVertexId { vertex, subtask: SubtaskIndex(index) })
}
