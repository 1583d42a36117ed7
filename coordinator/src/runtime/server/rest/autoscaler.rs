//! Tidemill's call that sets a job's autoscaler.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tidemill_model::id::JobId;
use tidemill_model::reshape::ScalingPolicy;
use tidemill_model::status::AutoscalerStatus;
use tidemill_model::status::json::Autoscaler;

use super::context::{Answer, Context, ok};
use crate::runtime::server::refusal::user;

/// Has either both bounds, or only `fixed`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct AutoscaleRequest {
    parallelism_min: Option<u32>,
    parallelism_max: Option<u32>,
    /// Time for which the job must be overloaded before it grows; 30 s by default.
    grow_after_ms: Option<u64>,
    /// Time for which the job must be underused before it shrinks; ten minutes by default.
    shrink_after_ms: Option<u64>,
    /// Whether to turn the autoscaler off.
    fixed: Option<bool>,
}

#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct AutoscaleResponse {
    /// `None` if the autoscaler is off.
    autoscaler: Option<Autoscaler>,
}

pub(super) async fn set(context: &Context<'_>, job: JobId) -> Answer {
    let body: AutoscaleRequest = context.body()?;
    let policy = match (body.fixed == Some(true), body.parallelism_min, body.parallelism_max) {
        (true, None, None) if body.grow_after_ms.or(body.shrink_after_ms).is_none() => None,
        (false, Some(min), Some(max)) => {
            let mut policy = ScalingPolicy::new(min, max);
            policy.grow_after = body.grow_after_ms.map_or(policy.grow_after, Duration::from_millis);
            policy.shrink_after = body.shrink_after_ms.map_or(policy.shrink_after, Duration::from_millis);
            Some(policy)
        }
        _ => return Err(user("cannot autoscale the job: give parallelism_min and parallelism_max, or only fixed")),
    };
    context.handle.set_scaling(job, policy).await.map_err(|error| context.node.refused_by_leader(&error))?;
    ok(AutoscaleResponse { autoscaler: policy.map(|policy| AutoscalerStatus { policy, reason: None }.into()) })
}
