//! A job's verdict, and the observations on which it rests.

use serde::Serialize;

use super::cause::Cause;
use super::measured_job::{JobWithMetrics, Observation};
use super::words::span;
use super::{checkpoints, diagnose, input, load, output, partners};
use crate::execution::ExecutionState;
use crate::job::JobStatus;
use crate::status::JobDetails;

/// Whether a job works.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Health {
    pub verdict: Verdict,
    /// The most pressing first; empty unless the verdict is `Troubled`.
    pub causes: Vec<Cause>,
    pub evidence: Vec<Evidence>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// Input is read, checkpoints complete, and output is committed.
    Healthy,
    /// No cause was found, but some evidence is missing, as in a job that has just started or gets no input.
    Unconfirmed,
    /// The job has a cause.
    Troubled,
    /// The job has finished, has failed or was cancelled.
    Ended,
}

impl Verdict {
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::Unconfirmed => "unconfirmed",
            Self::Troubled => "troubled",
            Self::Ended => "ended",
        }
    }
}

/// One observation of a running job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Evidence {
    pub subject: EvidenceSubject,
    /// Whether the observation shows that this part of the job works.
    pub is_confirmed: bool,
    /// One sentence, without its full stop.
    pub finding: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum EvidenceSubject {
    Subtasks,
    Input,
    Checkpoints,
    Output,
}

impl EvidenceSubject {
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Subtasks => "subtasks",
            Self::Input => "input",
            Self::Checkpoints => "checkpoints",
            Self::Output => "output",
        }
    }
}

/// Judges a job whose details include figures.
#[must_use]
pub fn assess(job: &JobDetails) -> Health {
    if job.status.is_terminal() {
        return Health { verdict: Verdict::Ended, causes: Vec::new(), evidence: Vec::new() };
    }
    let causes = diagnose(job);
    let mut patient = JobWithMetrics::new(job);
    patient.has_cause = !causes.is_empty();
    let mut evidence = Vec::new();
    let mut note = |subject, observation: Observation| {
        let is_confirmed = observation.is_ok();
        let (Ok(finding) | Err(finding)) = observation;
        evidence.push(Evidence { subject, is_confirmed, finding });
    };
    if let Some(gap) = unmeasured(&patient) {
        note(EvidenceSubject::Subtasks, Err(gap));
    } else {
        if let Some((age_ms, failure)) = patient.recent_failure() {
            note(EvidenceSubject::Subtasks, Ok(format!("restarted {} ago, after: {failure}", span(age_ms))));
        }
        if let Some(burst) = load::burst(&patient).or_else(|| load::early_load(&patient)).filter(|_| causes.is_empty())
        {
            note(EvidenceSubject::Subtasks, Err(burst));
        }
        for observation in input::observe(&patient) {
            note(EvidenceSubject::Input, observation);
        }
        note(EvidenceSubject::Checkpoints, checkpoints::observe(&patient));
        let joins = partners::observe(&patient);
        patient.has_cause |= !joins.is_empty() || input::misses_a_field(&patient);
        for observation in joins.into_iter().chain(output::observe(&patient)) {
            note(EvidenceSubject::Output, observation);
        }
    }
    let verdict = if !causes.is_empty() {
        Verdict::Troubled
    } else if evidence.iter().all(|it| it.is_confirmed) {
        Verdict::Healthy
    } else {
        Verdict::Unconfirmed
    };
    Health { verdict, causes, evidence }
}

/// Tells why the figures do not cover the whole job, if so.
fn unmeasured(patient: &JobWithMetrics<'_>) -> Option<String> {
    let job = patient.job;
    if job.status != JobStatus::Running {
        return Some(format!("the job is {}", job.status));
    }
    let live = || job.attempts.iter().filter(|attempt| !attempt.report.state.is_terminal());
    if let Some(starting) = live().find(|attempt| attempt.report.state != ExecutionState::Running) {
        if matches!(starting.report.state, ExecutionState::Scheduled | ExecutionState::Reconciling) {
            return Some("not all have been reported yet, as is usual just after a start or a takeover".to_owned());
        }
        return Some(format!("{} is {}", patient.subtask_name(starting), starting.report.state.name()));
    }
    (!patient.is_complete()).then(|| "not all have current figures, which take a few seconds".to_owned())
}
