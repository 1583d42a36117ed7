//! Tidemill's calls about a job's record: its labels and its name's versions, and the resumption of an ended job.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tidemill_model::id::JobId;
use tidemill_model::status::json::Record;
use tonic::Status;

use super::context::{Answer, Context, ok};
use crate::runtime::replicated_log::ReplicatedLog;
use crate::runtime::server::submit::job_records;

#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct JobRecord {
    #[serde(flatten)]
    record: Record,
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
        record: record.into(),
        can_resume: context.replica.log.state().read(|state| state.resumed_from(job).is_ok()),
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
