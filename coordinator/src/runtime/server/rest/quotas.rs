//! Tidemill's calls that list, change and remove quotas. The access table limits the changes to administrators.

use schemars::JsonSchema;
use serde::{Deserialize, Deserializer};
use tidemill_model::sharing::{Quota, QuotaChange};
use tidemill_model::status::json::Quotas;

use super::context::{Answer, Context, ok};
use crate::runtime::server::refusal;
use crate::runtime::server::submit::sharing;

/// Limits that are not given stay as they are.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct QuotaRequest {
    /// The slots of all active jobs together; null for no limit.
    #[serde(default, deserialize_with = "limit", skip_serializing_if = "Option::is_none")]
    slots_max: Option<u32>,
    /// The number of active jobs; null for no limit.
    #[serde(default, deserialize_with = "limit", skip_serializing_if = "Option::is_none")]
    jobs_max: Option<u32>,
    /// `low`, `normal` or `high`.
    priority_max: Option<String>,
    /// Whether a job with the restart strategy `none` keeps its slots against higher priorities.
    keeps_slots: Option<bool>,
}

fn limit<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<u32>, D::Error> {
    Ok(Some(Option::deserialize(deserializer)?.unwrap_or(Quota::UNLIMITED)))
}

pub(super) fn list(context: &Context<'_>) -> Quotas {
    sharing::visible_quotas(&context.replica, context.call).into()
}

/// Answers with all quotas. A `user` of `None` names the default quota.
pub(super) async fn set(context: &Context<'_>, user: Option<&str>) -> Answer {
    let request: QuotaRequest = context.body()?;
    let priority =
        request.priority_max.map(|name| name.parse()).transpose().map_err(|reason: String| refusal::user(reason))?;
    let mut change = QuotaChange::from(Quota { slots: request.slots_max, jobs: request.jobs_max, priority });
    change.keeps_slots = request.keeps_slots;
    if change == QuotaChange::default() {
        return Err(refusal::user(
            "cannot change quota: no limit is named; give slots_max, jobs_max, priority_max or keeps_slots",
        ));
    }
    sharing::change_quota(context.node, &context.handle, user.map(str::to_owned), Some(change)).await?;
    ok(list(context))
}

pub(super) async fn remove(context: &Context<'_>, user: Option<&str>) -> Answer {
    sharing::change_quota(context.node, &context.handle, user.map(str::to_owned), None).await?;
    ok(list(context))
}
