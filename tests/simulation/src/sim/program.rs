//! Versions of a simulated job's program. An artifact's id encodes its version.

use tidemill_model::id::BlobId;
use tidemill_model::job::{JobSpec, Program};
use tidemill_model::job_graph::JobGraph;
use tidemill_model::savepoint::UnclaimedStatePolicy;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Flaw {
    #[default]
    None,
    RefusesToPlan,
    HangsInPlanning,
    /// Plans, but exits before it is ready to run tasks.
    ExitsAtStart,
    PanicsAtStart,
    PanicsAfterCheckpoint,
    /// Fails recoverably whenever the job has a checkpoint, until the faults end.
    RestartsInLoop,
}

impl Flaw {
    pub(crate) const ALL: [Self; 7] = [
        Self::None,
        Self::RefusesToPlan,
        Self::HangsInPlanning,
        Self::ExitsAtStart,
        Self::PanicsAtStart,
        Self::PanicsAfterCheckpoint,
        Self::RestartsInLoop,
    ];
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Version {
    pub(crate) number: u8,
    /// Versions with different state types read only each other's savepoints.
    pub(crate) state: u8,
    /// Versions with different sinks cannot commit each other's transactions.
    pub(crate) sink: u8,
    pub(crate) flaw: Flaw,
}

impl Version {
    pub(crate) fn of(spec: &JobSpec) -> Self {
        let BlobId([.., number, state, sink, flaw]) = spec.artifact().expect("simulated jobs have artifacts");
        Self { number, state, sink, flaw: Flaw::ALL[usize::from(flaw)] }
    }

    /// Returns the id of this version of a job's program.
    pub(crate) fn artifact(self, spec: &JobSpec) -> BlobId {
        let mut id = spec.artifact().expect("simulated jobs have artifacts");
        id.0[28..].copy_from_slice(&[self.number, self.state, self.sink, self.flaw as u8]);
        id
    }

    /// Tells whether this version can restore a checkpoint of `writer`.
    pub(crate) fn reads(self, writer: Self, is_savepoint: bool, unclaimed: UnclaimedStatePolicy) -> bool {
        (self.state == writer.state || is_savepoint)
            && (self.sink == writer.sink || unclaimed == UnclaimedStatePolicy::Leave)
    }

    pub(crate) fn install(self, spec: &mut JobSpec) {
        let artifact = self.artifact(spec);
        if let Program::Artifact(program) = &mut spec.program {
            program.artifact = artifact;
        }
    }
}

/// Returns the graph that a spec's program builds, given the graph of the job's submission.
pub(crate) fn build_graph(spec: &JobSpec, submitted: &JobGraph) -> JobGraph {
    let mut graph = submitted.clone();
    if let Program::Artifact(program) = &spec.program
        && let Some(parallelism) = program.given_parallelism()
    {
        graph.vertices.iter_mut().for_each(|vertex| vertex.parallelism = parallelism);
    }
    if let (Some(sinks), number @ 1..) = (graph.vertices.last_mut(), Version::of(spec).sink) {
        sinks.operators[0].uid = format!("Sink {number}");
    }
    graph
}
