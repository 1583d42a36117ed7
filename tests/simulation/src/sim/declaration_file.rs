//! The files that simulated clients apply: their random edits, their programs, and what makes them true.

use std::time::Duration;

use tidemill_coordinator::engine::replicated::{ClusterState, JobState, NameDecision, NextProgram, requested_artifact};
use tidemill_model::declaration::{Declaration, DeclaredSettings, Permission};
use tidemill_model::id::{BlobId, JobId};
use tidemill_model::job::{JobSpec, JobStatus, Program};
use tidemill_model::job_request::{Invocation, JobRequest, JobSource};
use tidemill_model::reshape::ReshapeTarget;
use tidemill_model::savepoint::SavepointRestore;

use super::program::{Flaw, Version, build_graph};
use super::random::SplitMix64;

/// The flaws of declared programs.
const FLAWS: [Flaw; 6] = [
    Flaw::RefusesToPlan,
    Flaw::HangsInPlanning,
    Flaw::ExitsAtStart,
    Flaw::PanicsAtStart,
    Flaw::PanicsAfterCheckpoint,
    Flaw::RestartsInLoop,
];

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct DeclarationFile {
    version: Version,
    /// `None` if the program decides.
    parallelism: Option<u32>,
    is_suspended: bool,
    revision: u64,
    /// The reset label, which stays in later files; `None` until the first reset.
    pub(super) reset: Option<String>,
    /// The value of the job's only label.
    team: u64,
    /// `None` for the default, which outlasts the simulation.
    trial: Option<Duration>,
}

impl DeclarationFile {
    /// Returns the file after one random edit, with a parallelism up to `widest`. `unique` differs for each edit.
    pub(super) fn edited(&self, unique: u64, widest: u64, random: &mut SplitMix64) -> Self {
        let mut file = self.clone();
        if file.is_suspended && random.chance(600) {
            file.is_suspended = false;
            return file;
        }
        match random.below(20) {
            0..=5 => {
                file.version.number = unique.to_le_bytes()[0];
                file.version.flaw = random.pick(&FLAWS).filter(|_| random.chance(450)).unwrap_or_default();
                file.trial = random.chance(300).then(|| Duration::from_millis(random.below(1000)));
            }
            6..=12 => file.parallelism = u32::try_from(random.below(widest + 1)).ok().filter(|count| *count > 0),
            13..=15 => file.is_suspended = !file.is_suspended,
            16 => file.revision = unique,
            17 => file.team = unique,
            _ => file.reset = Some(format!("reset-{unique}")),
        }
        file
    }

    /// Returns a new revision with a sound program that should run.
    pub(super) fn mended(&self, unique: u64) -> Self {
        let version = Version { flaw: Flaw::None, ..self.version };
        Self { version, is_suspended: false, revision: unique, ..self.clone() }
    }

    pub(super) fn artifact(&self, template: &JobSpec) -> BlobId {
        self.version.artifact(template)
    }

    /// Returns the request of the call with this id.
    pub(super) fn declaration(&self, template: &JobSpec, id: JobId) -> Declaration {
        let invocation = Invocation {
            name: Some(template.name.clone()),
            parallelism: self.parallelism,
            labels: [("team".to_owned(), self.team.to_string())].into(),
            ..Invocation::default()
        };
        let settings = DeclaredSettings {
            is_suspended: self.is_suspended,
            revision: self.revision.to_string(),
            permissions: self.reset.iter().map(|label| (Permission::Reset, label.clone())).collect(),
            trial: self.trial,
            // Other timeouts outlast the simulation, so that they hide no stall.
            timeout: (self.version.flaw == Flaw::HangsInPlanning).then_some(Duration::from_secs(4)),
            ..DeclaredSettings::default()
        };
        let source = JobSource::Executable(self.artifact(template), "program".to_owned());
        Declaration { request: JobRequest { id, source, invocation }, settings }
    }

    fn is_run_by(&self, job: &JobState) -> bool {
        let Program::Artifact(program) = &job.spec.program else { return false };
        Version::of(&job.spec) == self.version && program.given_parallelism() == self.parallelism
    }

    /// Tells whether the name's job runs this file, and has nothing else ahead.
    pub(super) fn is_true(&self, state: &ClusterState, name: &str) -> bool {
        live_job(state, name).is_some_and(|job| {
            let team = state.labels_of(job.spec.id).remove("team");
            let is_steady = job.status == JobStatus::Running && job.stop.is_none() && job.reshaping.pending.is_none();
            is_steady && self.is_run_by(job) && team == Some(self.team.to_string())
        })
    }

    /// Tells whether the file is true, or becomes true without a further step unless the job fails.
    pub(super) fn is_under_way(&self, state: &ClusterState, name: &str) -> bool {
        let Some(job) = live_job(state, name) else { return self.is_suspended };
        if job.stop.is_some() || matches!(job.status, JobStatus::Cancelling | JobStatus::Failing(_)) {
            return self.is_suspended;
        }
        let pending = job.reshaping.pending.as_ref().filter(|pending| pending.switch.is_none());
        let Some(request) = pending.and_then(|pending| pending.request.as_ref()) else {
            return self.is_run_by(job) && !self.is_suspended;
        };
        let is_next = if let ReshapeTarget::Parallelism(count) = request.target {
            Version::of(&job.spec) == self.version && self.parallelism == Some(count)
        } else {
            requested_artifact(request) == Some(self.artifact(&job.spec))
        };
        is_next && !self.is_suspended
    }
}

pub(super) fn live_job<'a>(state: &'a ClusterState, name: &str) -> Option<&'a JobState> {
    state.jobs.values().find(|job| job.spec.name == name && !job.status.is_terminal())
}

/// Plans a decision's program. Models `run_planner` in `coordinator/src/runtime/server/submit/apply/next_program.rs`.
pub(super) fn plan_program(template: &JobSpec, wanted: &Declaration, decision: &NameDecision) -> JobSpec {
    let JobSource::Executable(artifact, _) = wanted.request.source else { unreachable!("no client declares a script") };
    let mut program = wanted.planned_request(decision.parallelism).program(artifact);
    program.set_request(BlobId(wanted.digest().0).to_string());
    let mut spec = JobSpec { program: Program::Artifact(program), ..template.clone() };
    spec.graph = build_graph(&spec, &template.graph);
    if let Some(NextProgram::Start(Some(path))) = &decision.program {
        spec.settings.savepoint = Some(SavepointRestore { path: path.clone(), unclaimed: decision.unclaimed() });
    }
    spec
}
