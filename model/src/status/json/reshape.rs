//! The changes to a running job, and its autoscaler.

use serde::Serialize;

use super::millis;
use crate::id::JobId;
use crate::status::{self, AutoscalerStatus};

/// One change to a running job.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Reshape {
    /// Counts the job's reshapes, from 1.
    pub number: u32,
    /// `None` if the leader began the reshape.
    pub request_id: Option<String>,
    /// `rescale`, `upgrade`, `drain` or `spread`.
    pub kind: &'static str,
    description: String,
    /// As in `tidemill status`. The last phase is `COMPLETED`, `ABANDONED` or `ROLLED_BACK`.
    phase: &'static str,
    began_ms: u64,
    /// `None` while the reshape is under way.
    ended_ms: Option<u64>,
    /// Time from the last barrier until all new subtasks ran; `None` if it was not measured.
    pause_ms: Option<u64>,
    /// Why the state was loaded during the pause; `None` for a warm hand-over, and before the hand-over.
    cold_reason: Option<String>,
    /// The reason for a wait, an abandonment or a rollback.
    reason: Option<String>,
}

impl From<&status::Reshape> for Reshape {
    fn from(reshape: &status::Reshape) -> Self {
        Self {
            number: reshape.number,
            request_id: reshape.request.map(|id| id.simple().to_string()),
            kind: reshape.kind.name(),
            description: reshape.description.clone(),
            phase: reshape.phase.name(),
            began_ms: reshape.began.0,
            ended_ms: reshape.ended.map(|ended| ended.0),
            pause_ms: reshape.pause.map(millis),
            cold_reason: reshape.cold_reason.clone(),
            reason: reshape.reason.clone(),
        }
    }
}

/// The policy by which the leader rescales a job.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Autoscaler {
    parallelism_min: u32,
    parallelism_max: u32,
    grow_after_ms: u64,
    shrink_after_ms: u64,
    /// Why the parallelism stays, or is about to change.
    reason: Option<String>,
}

impl From<AutoscalerStatus> for Autoscaler {
    fn from(AutoscalerStatus { policy, reason }: AutoscalerStatus) -> Self {
        Self {
            parallelism_min: policy.parallelism_min,
            parallelism_max: policy.parallelism_max,
            grow_after_ms: millis(policy.grow_after),
            shrink_after_ms: millis(policy.shrink_after),
            reason,
        }
    }
}

/// Both lists are empty if no move helps.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct EveningRound {
    /// The moves. REST answers while they are under way.
    moves: Vec<JobMove>,
    /// The ids of the jobs that should have moved, but did not begin to.
    declined: Vec<String>,
}

#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
struct JobMove {
    job: String,
    reshape: Reshape,
}

impl EveningRound {
    #[must_use]
    pub fn new(moves: &[(JobId, status::Reshape)], declined: &[JobId]) -> Self {
        let moves = moves.iter().map(|(job, reshape)| JobMove { job: job.to_string(), reshape: reshape.into() });
        Self { moves: moves.collect(), declined: declined.iter().map(ToString::to_string).collect() }
    }
}
