//! Messages between a task manager and its executors.

use std::fmt;
use std::path::PathBuf;

use bytes::Bytes;

use super::FinalizationKind;
use crate::checkpoint::{CheckpointCommand, CheckpointReport};
use crate::execution::{AttemptReport, Failure, Finalization, JobDeployment};
use crate::id::{ClusterId, ExecutionAttemptId, SubtaskIndex, TaskManagerId};
use crate::job::JobSpec;
use crate::job_graph::Fingerprint;

/// What the agent says before it starts the process.
#[derive(Debug)]
pub struct ExecutorLaunch {
    pub spec: JobSpec,
    pub cluster: ClusterId,
    pub task_manager: TaskManagerId,
    pub memory_bytes: u64,
    pub memory_limit_bytes: Option<u64>,
    /// Where copies of state are kept on this machine; none: nowhere.
    pub local_state: Option<PathBuf>,
    /// Of this process alone, deleted after its end.
    pub folder: PathBuf,
}

/// What an executor is told.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ExecutorCommand {
    /// Run these.
    Deploy(JobDeployment),
    /// Stop these.
    Cancel(Vec<ExecutionAttemptId>),
    /// Publish or drop staged output.
    Finalize(Finalization),
    /// Take part in a checkpoint.
    Checkpoint(CheckpointCommand),
}

/// A message from an executor to its task manager.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ExecutorMessage {
    /// The program has built a graph with this fingerprint.
    Ready(Fingerprint),
    /// The program cannot run the submitted job.
    Refused(Failure),
    Task(ExecutorEvent),
    /// A finalization has ended; without a failure it has succeeded.
    Finalized {
        kind: FinalizationKind,
        failure: Option<Failure>,
    },
    Progress(Progress),
}

/// A report on one attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ExecutorEvent {
    /// The attempt's state has changed. Only its terminal state brings collected records.
    Attempt {
        report: AttemptReport,
        collected: Vec<CollectedRecords>,
    },
    Checkpoint(CheckpointReport),
}

/// What a `collect()` sub-task gathered, before it is a blob.
#[derive(Clone, PartialEq, Eq)]
pub struct CollectedRecords {
    /// Which of the program's `collect()` calls, from 0.
    pub collect_index: u32,
    /// Which sub-task of the sink.
    pub subtask: SubtaskIndex,
    /// The encoded records.
    pub records: Bytes,
}

impl fmt::Debug for CollectedRecords {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "collect {}[{}]: {} bytes", self.collect_index, self.subtask, self.records.len())
    }
}

/// Records that sources emitted and sinks took, so far.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Progress {
    /// Emitted by sources.
    pub records_in: u64,
    /// Taken by sinks.
    pub records_out: u64,
}
