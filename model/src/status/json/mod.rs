//! The one JSON form of each status, which the REST API answers with and `--json` prints.
//!
//! Scripts rely on the fields' names, so these types are separate from the model's own. Their comments appear in the
//! OpenAPI document.

mod checkpoints;
mod cluster;
mod job;
mod programs;
mod quotas;
mod record;
mod report;
mod reshape;

use std::time::Duration;

pub use checkpoints::Checkpoints;
pub use cluster::{Cluster, CoordinatorAnswer, TaskManager, Zone};
pub use job::{JobHeader, JobOverview, JobRow, StatusAndFailure, needs_attention};
pub use programs::Programs;
pub use quotas::Quotas;
pub use record::{ApplyResponse, Record};
pub use report::{JobReport, Subtask};
pub use reshape::{Autoscaler, EveningRound, Reshape};

/// Returns the whole milliseconds of a duration.
#[must_use]
pub fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
