//! Tidemill's calls about a job's record: its labels and its name's versions, and the resumption of an ended job.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tidemill_model::id::JobId;
use tidemill_model::status::JobVersion;
use tonic::Status;

use super::context::{Answer, Context, ok};
use crate::runtime::replicated_log::ReplicatedLog;
use crate::runtime::server::submit::job_records;

/// One change to what runs under a declared name.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct Version {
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

#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct JobRecord {
    labels: BTreeMap<String, String>,
    /// The savepoint at which the job has stopped, if it has.
    stopped_at: Option<String>,
    /// The names of the values that the program has computed; empty unless the caller may control the job.
    computed_values: Vec<String>,
    /// The newest versions of the job's name, the newest first; empty unless the name is declared.
    versions: Vec<Version>,
    /// Whether the job runs a program that no version has declared.
    has_drifted: bool,
    /// Whether the job has ended, and has the newest state of its name.
    can_resume: bool,
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct LabelRequest {
    /// Labels to add or replace.
    set: Option<BTreeMap<String, String>>,
    /// The keys of labels to remove.
    remove: Option<Vec<String>>,
}

#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct ResumedJob {
    /// The new job.
    id: String,
}

pub(super) fn read(context: &Context<'_>, job: JobId) -> Result<JobRecord, Status> {
    let record = job_records::read(context.node, &context.replica, context.call, job)?;
    Ok(JobRecord {
        labels: record.labels,
        stopped_at: record.stopped_at,
        computed_values: record.values.into_keys().collect(),
        versions: record.versions.into_iter().rev().map(Version::from).collect(),
        has_drifted: record.has_drifted,
        can_resume: context.replica.log.state().read(|state| state.resumed_from(job).is_ok() && state.stores_names()),
    })
}

pub(super) async fn label(context: &Context<'_>, job: JobId) -> Answer {
    let LabelRequest { set, remove } = context.body()?;
    job_records::set_labels(context.node, &context.handle, job, set.unwrap_or_default(), remove.unwrap_or_default())
        .await?;
    ok(read(context, job)?)
}

pub(super) async fn forget(context: &Context<'_>, job: JobId) -> Answer {
    job_records::forget(context.node, &context.handle, job).await?;
    ok(read(context, job)?)
}

pub(super) async fn resume(context: &Context<'_>, job: JobId) -> Answer {
    let id = context.request_id(None)?;
    let resumed = job_records::resume(context.node, &context.replica, &context.handle, job, id).await?;
    ok(ResumedJob { id: resumed.to_string() })
}
