//! Messages between a task manager and its executors.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::Serialize;

use super::FinalizationKind;
use super::alignment::GroupWatermark;
use super::preparation::JobPlan;
use crate::checkpoint::{CheckpointCommand, CheckpointReport};
use crate::execution::{AttemptReport, Failure, Finalization, JobDeployment, Schedule};
use crate::id::{CheckpointId, ClusterId, ExecutionAttemptId, ExecutionVertexId, SubtaskIndex, TaskManagerId};
use crate::job::JobSpec;
use crate::job_graph::Fingerprint;
use crate::release::Release;
use crate::security::SecretValue;
use crate::status::ExecutorFigures;

/// The first message to an executor. The agent writes it before starting the process.
#[derive(Debug)]
pub struct ExecutorLaunchConfig {
    pub spec: JobSpec,
    pub cluster: ClusterId,
    pub task_manager: TaskManagerId,
    pub memory_bytes: u64,
    pub memory_limit_bytes: Option<u64>,
    /// Directory for local state copies; `None`: local recovery is off.
    pub local_state: Option<PathBuf>,
    /// The job's directory for the copies of `state.mirror`; `None` from a task manager without mirrors.
    pub mirror_folder: Option<PathBuf>,
    /// The executor's private directory, deleted after its exit.
    pub folder: PathBuf,
    /// The secrets that the job may open, by name.
    pub secrets: BTreeMap<String, SecretValue>,
    /// Time without an answer after which another task manager counts as unreachable.
    pub peer_timeout: Duration,
    /// Whether the executor only answers with [`ExecutorMessage::Planned`].
    pub plans: bool,
    /// The task manager's release; `None` if it is too old to tell.
    pub release: Option<Release>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ExecutorCommand {
    Deploy(JobDeployment),
    Cancel(Vec<ExecutionAttemptId>),
    /// Publish or discard staged output.
    Finalize(Finalization),
    Checkpoint(CheckpointCommand),
    /// Preload the keyed state of a completed checkpoint for the schedule's local attempts, before their deployment.
    Load {
        schedule: Schedule,
        checkpoint: CheckpointId,
    },
    /// Copy the files of these subtasks in a completed checkpoint, and discard other copies. [`Progress::copy`]
    /// tells the outcome.
    Mirror {
        checkpoint: CheckpointId,
        subtasks: Vec<ExecutionVertexId>,
    },
    /// The answer to [`ExecutorMessage::Watermarks`].
    Watermarks(Vec<GroupWatermark>),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ExecutorMessage {
    /// The program has built a graph with this fingerprint.
    Ready {
        fingerprint: Fingerprint,
        /// The release that the program was built with; `None` if it is too old to tell.
        release: Option<Release>,
    },
    Planned(Box<JobPlan>),
    /// The answer to [`ExecutorCommand::Load`].
    Loaded {
        checkpoint: CheckpointId,
        /// The reason why the executor holds no state. `None`: it holds the checkpoint's.
        obstacle: Option<String>,
    },
    /// The program cannot run the submitted job.
    Refused(Failure),
    Task(ExecutorEvent),
    /// Result of a finalization; `failure` is `None` on success.
    Finalized {
        kind: FinalizationKind,
        failure: Option<Failure>,
    },
    Progress(Progress),
    /// Reports the local watermarks of alignment groups, and asks for the watermarks of the other executors.
    Watermarks(Vec<GroupWatermark>),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ExecutorEvent {
    /// The attempt's state has changed. Only a terminal state carries collected records.
    Attempt {
        report: AttemptReport,
        collected: Vec<CollectedRecords>,
    },
    Checkpoint(CheckpointReport),
}

/// The result of one `collect()` subtask, before it is stored as a blob.
#[derive(Clone, PartialEq, Eq)]
pub struct CollectedRecords {
    /// Zero-based index of the `collect()` call in the program.
    pub collect_index: u32,
    pub subtask: SubtaskIndex,
    pub records: Bytes,
}

impl fmt::Debug for CollectedRecords {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "collect {}[{}]: {} bytes", self.collect_index, self.subtask, self.records.len())
    }
}

/// Cumulative record counts, and what holds them up.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Progress {
    /// Records emitted by sources.
    pub records_in: u64,
    /// Records consumed by sinks.
    pub records_out: u64,
    /// Rises while timers or windows fire that no barrier may interrupt.
    pub firing_steps: u64,
    /// The error of a source or sink that waits for another system. `None` if no operator waits.
    pub outage: Option<String>,
    /// The lowest watermark of each chain whose inputs have event time.
    pub watermarks: Vec<InputWatermark>,
    /// Each executor's newest measurement. A message without any leaves the earlier ones valid.
    pub figures: Vec<Arc<ExecutorFigures>>,
    /// Whether the program has set `state.mirror`.
    pub wants_mirror: bool,
    /// What the job's mirror has; `None` without a mirror, or if its last order has failed.
    pub copy: Option<MirrorCopy>,
    /// The oldest release among the executors' programs, which the task manager adds; `None` until one is ready.
    pub release: Option<Release>,
}

/// The files of some subtasks in one checkpoint, which a mirror has completely.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MirrorCopy {
    pub checkpoint: CheckpointId,
    pub subtasks: BTreeSet<ExecutionVertexId>,
}

/// How far event time has advanced at a chain's inputs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct InputWatermark {
    /// The chain's name.
    pub operator: String,
    /// Milliseconds since the epoch. `None` before the first watermark.
    pub time: Option<i64>,
    /// The subtask with the lowest watermark. `None` if all inputs are idle.
    pub held_by: Option<String>,
}

impl Progress {
    /// Adds another executor's progress. The first outage stands for all.
    pub fn add(&mut self, other: &Self) {
        self.records_in += other.records_in;
        self.records_out += other.records_out;
        self.firing_steps += other.firing_steps;
        self.wants_mirror |= other.wants_mirror;
        self.release = self.release.into_iter().chain(other.release).min();
        self.outage = self.outage.take().or_else(|| other.outage.clone());
        self.add_watermarks(other.watermarks.iter().cloned());
        self.figures.extend(other.figures.iter().cloned());
    }

    /// Adds the watermarks of subtasks. Retains each chain's lowest, and prefers subtasks that are not idle.
    pub fn add_watermarks(&mut self, watermarks: impl IntoIterator<Item = InputWatermark>) {
        for new in watermarks {
            match self.watermarks.iter_mut().find(|known| known.operator == new.operator) {
                Some(known) if (new.held_by.is_none(), new.time) < (known.held_by.is_none(), known.time) => {
                    *known = new
                }
                Some(_) => {}
                None => self.watermarks.push(new),
            }
        }
    }
}
