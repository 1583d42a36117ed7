//! A job's record with its name's versions, and the answer to a declaration.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::status::{Applied, JobRecord, JobVersion};

#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Record {
    labels: BTreeMap<String, String>,
    /// The savepoint at which the job has stopped, if it has.
    stopped_at: Option<String>,
    /// The names of the values that the program has computed; empty unless the caller may control the job.
    computed_values: Vec<String>,
    /// The newest versions of the job's name, the newest first; empty unless the name is declared.
    versions: Vec<Version>,
    /// Whether the job runs a program that no version has declared.
    has_drifted: bool,
}

impl From<JobRecord> for Record {
    fn from(record: JobRecord) -> Self {
        Self {
            labels: record.labels,
            stopped_at: record.stopped_at,
            computed_values: record.values.into_keys().collect(),
            versions: record.versions.into_iter().rev().map(Version::from).collect(),
            has_drifted: record.has_drifted,
        }
    }
}

/// One change to what runs under a declared name.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
struct Version {
    /// Counts the name's versions, from 1.
    number: u32,
    /// `create`, `resume`, `reset`, `upgrade`, `rescale` or `suspend`.
    action: &'static str,
    job: String,
    revision: String,
    applied_ms: u64,
    /// `None` in an unsecured cluster.
    applied_by: Option<String>,
    /// `STARTING`, `ON_TRIAL`, `PASSED`, `REPLACED`, `ABANDONED`, `ROLLED_BACK` or `FAILED`.
    phase: &'static str,
    /// `None` until the trial has begun, and for a rescale or a suspension.
    trial_end_ms: Option<u64>,
    /// Why the version has not passed.
    reason: Option<String>,
}

impl From<JobVersion> for Version {
    fn from(version: JobVersion) -> Self {
        Self {
            number: version.number,
            action: version.action.name(),
            job: version.job.to_string(),
            revision: version.revision,
            applied_ms: version.applied.0,
            applied_by: version.applied_by,
            phase: version.phase.name(),
            trial_end_ms: version.trial_end.map(|end| end.0),
            reason: version.reason,
        }
    }
}

#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ApplyResponse {
    name: String,
    is_dry_run: bool,
    /// `nothing`, `create`, `resume`, `reset`, `upgrade`, `rescale`, `adjust` or `suspend`.
    action: &'static str,
    /// The name's job; `None` if it has none yet.
    job: Option<String>,
    /// The version to follow in the job's record; `None` in a dry run, and if the name has none.
    version: Option<Version>,
    /// The differences from what ran before.
    differences: Vec<String>,
    /// What becomes of the state.
    state: String,
    warnings: Vec<String>,
}

impl ApplyResponse {
    #[must_use]
    pub fn new(name: String, applied: Applied, is_dry_run: bool) -> Self {
        Self {
            name,
            is_dry_run,
            action: applied.action.name(),
            job: applied.job.map(|job| job.to_string()),
            version: applied.version.map(Version::from),
            differences: applied.differences,
            state: applied.state,
            warnings: applied.warnings,
        }
    }
}
