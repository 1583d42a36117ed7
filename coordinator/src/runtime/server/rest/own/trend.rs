//! A job's main figures over time.

use schemars::JsonSchema;
use serde::Serialize;
use tidemill_model::id::JobId;
use tidemill_model::status::TrendPoint;
use tonic::Status;

use crate::runtime::server::rest::context::{Context, millis};
use crate::runtime::server::views::trends::STEP;

#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct Trend {
    /// The usual time between two points.
    step_ms: u64,
    /// The job's last hour, the oldest point first.
    points: Vec<TrendPoint>,
}

pub(super) fn trend(context: &Context<'_>, job: JobId) -> Result<Trend, Status> {
    context.read(job, |_| Trend { step_ms: millis(STEP), points: context.replica.trends.of(job) })
}
