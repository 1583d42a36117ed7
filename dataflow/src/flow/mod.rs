//! The executable form of a job graph: for each vertex the means to make its tasks.

mod builder;
mod error;
mod exchange;
mod factory;
mod files;
mod resolve;
mod source;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tidemill_model::execution::Failure;
use tidemill_model::id::{ExecutionVertexId, JobId, JobVertexId, SubtaskIndex};
use tidemill_model::job::RuntimeMode;
use tidemill_model::job_graph::{JobGraph, JobVertex};

use crate::plan::Plan;
use crate::record::Timestamp;
use crate::runtime::counter::Counters;
use crate::runtime::sink::{Claim, Committer, FileOutput};
use crate::runtime::task::{SideOutput, Task, TaskSetup};

pub use crate::id::{OperatorIndex, OutputIndex, OutputPort};
pub use crate::runtime::exchange::partition::UnkeyedPartitioning;
pub use builder::{FlowBuilder, VertexIndex};
pub use error::Error;
pub(crate) use factory::{MakeTask, TaskFactory, exchanging};
pub use source::add_source;

/// How far a source may be ahead of others.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WatermarkAlignment {
    /// The name that the sources share that wait for each other.
    pub group: String,
    /// How many milliseconds a split's watermark may be ahead of the group's lowest.
    pub drift_max_ms: Timestamp,
}

/// What one `execute` runs.
pub struct Flow {
    plan: Arc<Plan>,
    /// Whether a source never ends, and the job with it.
    is_endless: bool,
    /// By vertex id.
    factories: Vec<TaskFactory>,
    /// The operators to which the program gives no uid. Those of hidden vertices follow the ones that they serve.
    without_uid: Vec<OperatorIndex>,
    /// The files and folders that sources read.
    inputs: Vec<PathBuf>,
    committers: Vec<(Committer, OperatorIndex)>,
    side_outputs: Arc<[SideOutput]>,
    /// The vertices whose sources wait for others; none in batch mode.
    aligned: BTreeMap<JobVertexId, WatermarkAlignment>,
}

impl Flow {
    /// The graph; every process that runs the program builds the same one.
    #[must_use]
    pub fn graph(&self) -> &JobGraph {
        &self.plan.graph
    }

    /// Distributes the keys of vertices among other numbers of key groups than by default; none: as it is.
    ///
    /// # Errors
    /// There are fewer than a vertex has sub-tasks.
    pub fn set_key_groups(&mut self, number: impl Fn(&JobVertex) -> Option<u32>) -> Result<(), Error> {
        for vertex in &mut Arc::make_mut(&mut self.plan).graph.vertices {
            vertex.max_parallelism = number(vertex).unwrap_or(vertex.max_parallelism);
        }
        Ok(self.plan.graph.validate()?)
    }

    /// `Batch` or `Streaming`.
    #[must_use]
    pub fn mode(&self) -> RuntimeMode {
        self.plan.mode
    }

    /// Has event time begin anew when the job starts from a savepoint.
    #[must_use]
    pub fn ignoring_watermarks(mut self, ignores_watermarks: bool) -> Self {
        Arc::make_mut(&mut self.plan).ignores_watermarks = ignores_watermarks;
        self
    }

    /// The program's counters.
    #[must_use]
    pub fn counters(&self) -> &Counters {
        &self.plan.counters
    }

    /// The outputs, each with the sub-tasks of its sink, in order.
    pub(crate) fn outputs(&self) -> impl Iterator<Item = (&FileOutput, Vec<ExecutionVertexId>)> {
        let parallelism = |vertex| self.plan.graph.vertex(vertex).map_or(1, |vertex| vertex.parallelism);
        let subtasks = move |vertex| {
            let subtask = move |index| ExecutionVertexId { vertex, subtask: SubtaskIndex(index) };
            (0..parallelism(vertex)).map(subtask).collect()
        };
        self.plan.outputs.iter().map(move |(output, vertex)| (output, subtasks(*vertex)))
    }

    /// The outputs that would appear at the end of a job that has none: the name of each sink, and its path.
    pub fn unseen_outputs(&self) -> impl Iterator<Item = (&str, &Path)> {
        let sink = |vertex| Some(self.plan.graph.vertex(vertex)?.operators.last()?.name.as_str());
        let staged = self.plan.outputs.iter().filter(|(output, _)| self.is_endless && !output.is_rolling());
        staged.filter_map(move |(output, vertex)| Some((sink(*vertex)?, output.path())))
    }

    /// Claims what a job writes for this process: no other can publish it.
    #[must_use]
    pub fn claim_outputs(&self, job: JobId) -> Vec<Claim> {
        self.plan.outputs.iter().filter_map(|(output, _)| output.claim(job)).collect()
    }

    /// What commits the transactions of each sink of the user's, by the sink's uid.
    pub(crate) fn committers(&self) -> impl Iterator<Item = (&str, &Committer)> {
        self.committers.iter().map(|(committer, operator)| (self.plan.operator_uid(*operator), committer))
    }

    pub(crate) fn alignment(&self, vertex: JobVertexId) -> Option<&WatermarkAlignment> {
        self.aligned.get(&vertex)
    }

    /// Whether the program gives each operator a uid, which outlives changes of the program.
    ///
    /// # Errors
    /// It does not: a line for each operator without one, to be pasted.
    pub fn check_uids(&self) -> Result<(), Error> {
        if self.without_uid.is_empty() {
            return Ok(());
        }
        let mut taken: BTreeSet<String> = self.plan.operator_uids.iter().cloned().collect();
        let mut operators = String::new();
        for operator in &self.without_uid {
            let name = &self.plan.operator_names[operator.0];
            let words = name.to_lowercase();
            let words = words.split(|letter: char| !letter.is_alphanumeric()).filter(|word| !word.is_empty());
            let plain = words.collect::<Vec<_>>().join("-");
            let mut uid = plain.clone();
            let mut number = 2;
            while !taken.insert(uid.clone()) {
                uid = format!("{plain}-{number}");
                number += 1;
            }
            // Writing to a string cannot fail.
            let _ = write!(operators, "\n  .uid({uid:?}) after {name}");
        }
        Err(Error::MissingUids { operators })
    }

    pub(crate) fn plan(&self) -> &Arc<Plan> {
        &self.plan
    }

    pub(crate) fn side_outputs(&self) -> Arc<[SideOutput]> {
        Arc::clone(&self.side_outputs)
    }

    /// Makes the chain of one sub-task, on its thread.
    pub(crate) fn task(&self, setup: &TaskSetup) -> Result<Box<dyn Task>, Failure> {
        self.factory(setup).open(setup)
    }

    /// Whether the chain of a sub-task could go on with what the context has for it.
    pub(crate) fn check_state(&self, setup: &TaskSetup) -> Result<(), Failure> {
        self.factory(setup).check_state(setup)
    }

    fn factory(&self, setup: &TaskSetup) -> &dyn MakeTask {
        &*self.factories[usize::try_from(setup.context().attempt().vertex.vertex.0).expect("a u32 fits")]
    }
}

#[cfg(test)]
mod tests;
