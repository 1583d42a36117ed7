//! What users see of jobs and clusters. Coordinators build these types; gRPC, REST and `--json` only convert them.

mod checkpoints;
mod cluster;
mod diagnosis;
mod figures;
mod job;
mod programs;
mod reshape;
mod vertex;
mod zones;

pub use checkpoints::{
    CheckpointActivity, CheckpointFailure, CheckpointOverview, PendingCheckpoint, RetainedCheckpoint,
    SavepointFailures, SubtaskSnapshot,
};
pub use cluster::{ClusterStatus, NodeStatus, Takeover, TaskManagerStatus};
pub use diagnosis::{Cause, CauseKind, diagnose};
pub use figures::{
    ExecutorFigures, FIGURES_INTERVAL, HotKey, InputFigures, MetricValue, Number, OperatorTime, ProcessFigures,
    SplitFigures, StateFigures, SubtaskFigures, UserMetric, Work,
};
pub use job::{AttemptDetails, ExecutorDetails, JobDetails, JobSummary};
pub use programs::{StoredProgram, StoredPrograms};
pub use reshape::{AutoscalerStatus, Reshape, ReshapeKind, ReshapePhase};
pub use vertex::{Spread, VertexFigures};
pub use zones::{AffectedJob, JobZones, LossEffect, ZoneStatus};
