//! Tidemill's call that sets a job's priority.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tidemill_model::id::JobId;
use tidemill_model::sharing::Priority;

use super::context::{Answer, Context, ok};
use crate::engine::replicated::SharingCommand;
use crate::runtime::server::refusal::user;

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct JobPriority {
    /// `low`, `normal` or `high`.
    priority: String,
}

pub(super) async fn set(context: &Context<'_>, job: JobId) -> Answer {
    let body: JobPriority = context.body()?;
    let priority: Priority = body.priority.parse().map_err(|reason: String| user(reason))?;
    let outcome =
        context.handle.change_sharing("set the job's priority", SharingCommand::SetPriority { job, priority });
    outcome.await.map_err(|error| context.node.refused_by_leader(&error))?;
    ok(JobPriority { priority: priority.to_string() })
}
