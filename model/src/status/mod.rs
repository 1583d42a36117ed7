//! What users see of jobs and clusters. Coordinators build these types; gRPC, REST and `--json` only convert them.

mod alarm;
mod checkpoints;
mod cluster;
mod definition;
mod diagnosis;
mod differences;
mod figures;
mod job;
#[cfg(feature = "json")]
pub mod json;
mod programs;
mod raft_timings;
mod reshape;
pub mod symptoms;
mod trend;
mod versions;
mod vertex;
mod zones;

pub use alarm::{Alarm, AlarmCode};
pub use checkpoints::{
    CheckpointActivity, CheckpointFailure, CheckpointOverview, PendingCheckpoint, RetainedCheckpoint,
    SavepointFailures, SubtaskSnapshot,
};
pub use cluster::{ClusterStatus, NodeStatus, Takeover, TaskManagerStatus};
pub use definition::JobDefinition;
pub use diagnosis::{Cause, CauseKind, Evidence, EvidenceSubject, Health, Verdict, assess, diagnose};
pub use differences::difference;
pub use figures::{
    CommitFigures, ExecutorFigures, FIGURES_INTERVAL, HotKey, InputFigures, MetricValue, Number, OperatorTime,
    ProcessFigures, SplitFigures, StateFigures, SubtaskFigures, UnreadSplit, UserMetric, WaitFigures, Work,
};
pub use job::{AttemptDetails, ExecutorDetails, JobDetails, JobSummary};
pub use programs::{StoredProgram, StoredPrograms};
pub use raft_timings::RaftTimings;
pub use reshape::{AutoscalerStatus, Reshape, ReshapeKind, ReshapePhase};
pub use trend::TrendPoint;
pub use versions::{Applied, ApplyAction, JobRecord, JobVersion, VersionPhase};
pub use vertex::{Spread, VertexFigures};
pub use zones::{AffectedJob, JobZones, LossEffect, ZoneStatus};
