//! Observations of a simulated cluster, which feed the invariants and the totals.

use tidemill_coordinator::engine::replicated::{ClusterState, Command, CommandBody, Response};
use tidemill_model::checkpoint::AbortReason;
use tidemill_model::execution::ExecutionState;
use tidemill_model::id::{CheckpointId, ExecutionAttemptId, JobId, LeaderEpoch, NodeId, TaskManagerId};
use tidemill_model::job::{JobSpec, JobStatus};
use tidemill_model::protocol::TaskManagerCommand;

#[derive(Debug)]
pub enum ObservedEvent<'a> {
    /// A replica has applied an entry.
    Applied {
        node: NodeId,
        index: u64,
        /// The term in which the entry was appended.
        term: u64,
        command: &'a Command,
        response: &'a Response,
        before: &'a ClusterState,
        after: &'a ClusterState,
    },
    /// A leader's engines have been built.
    LeadershipBegan {
        node: NodeId,
        epoch: LeaderEpoch,
    },
    /// An unfit leader transfers its leadership.
    LeaderHandsOver {
        from: NodeId,
        to: NodeId,
    },
    /// A leader sends a command to a task manager.
    Sent {
        epoch: LeaderEpoch,
        task_manager: TaskManagerId,
        command: &'a TaskManagerCommand,
        /// The applied state of the leader's replica.
        state: &'a ClusterState,
    },
    /// A welcome or command has reached an agent.
    Directed {
        /// The actual receiver.
        task_manager: TaskManagerId,
        /// The intended receiver.
        addressee: TaskManagerId,
        epoch: LeaderEpoch,
        /// The agent's fence before the command.
        before: LeaderEpoch,
        /// The agent's fence after the command.
        after: LeaderEpoch,
        /// `None` for `Welcome`.
        command: Option<&'a TaskManagerCommand>,
        refused: bool,
    },
    /// An agent has made its report to a leader.
    Reported {
        task_manager: TaskManagerId,
        /// The receiving leader's epoch.
        epoch: LeaderEpoch,
        /// The agent's fence now.
        fence: LeaderEpoch,
    },
    /// An executor has started a task.
    TaskStarted {
        attempt: ExecutionAttemptId,
        task_manager: TaskManagerId,
        /// The spec with which the executor was started.
        spec: &'a JobSpec,
    },
    /// A source has read past the barrier of a hold, and no long absence of a leader explains it.
    HoldPassed {
        attempt: ExecutionAttemptId,
        checkpoint: CheckpointId,
    },
    /// A task has committed its transactions up to this checkpoint.
    Notified {
        attempt: ExecutionAttemptId,
        checkpoint: CheckpointId,
    },
    /// An executor with this spec commits or removes the output of an ending job.
    Finalizing {
        spec: &'a JobSpec,
    },
    TaskStopped {
        attempt: ExecutionAttemptId,
        task_manager: TaskManagerId,
    },
    /// A task manager reports an attempt's state.
    Told {
        attempt: ExecutionAttemptId,
        state: &'a ExecutionState,
    },
    /// Staged output has become visible.
    Published {
        job: JobId,
        attempts: &'a [ExecutionAttemptId],
        /// The published records, sorted.
        content: &'a [WrittenRecord],
        /// The output of a failure-free run, sorted.
        expected: &'a [WrittenRecord],
    },
    /// A sink's transaction has become visible.
    Committed {
        sink: ExecutionAttemptId,
        /// The records, in write order.
        records: &'a [WrittenRecord],
    },
    /// Files of a job's checkpoints have been deleted.
    Deleted {
        job: JobId,
        paths: &'a [String],
    },
    /// A client has been told that its submission is accepted.
    SubmissionAcknowledged {
        job: JobId,
    },
    /// A client has been told that its cancellation is accepted.
    CancellationAcknowledged {
        job: JobId,
    },
    /// A client has cancelled a committing job, so a failed commit need not be retried.
    CommitUnwanted {
        job: JobId,
    },
    /// A leader proposes a step toward a declaration.
    StepProposed {
        body: &'a CommandBody,
        /// The declaration's reset label, if any.
        reset: Option<&'a str>,
    },
    /// A client has read a job's status.
    StatusRead {
        job: JobId,
        /// `None` if the job is unknown.
        status: Option<&'a JobStatus>,
    },
    MasterPanicked {
        job: JobId,
    },
    CheckpointAborted {
        job: JobId,
        reason: &'a AbortReason,
    },
    /// A fault other than a job master panic has occurred, so task manager streams may break.
    StreamsDisturbed,
    /// A fault has hit a task, or a process or connection that tasks need. Restarts are now allowed.
    WorkersDisturbed {
        /// The affected job; `None` means all jobs.
        job: Option<JobId>,
    },
}

/// One record as a sink writes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct WrittenRecord {
    pub split: u32,
    pub key: u32,
    /// The record's position among those with its split and key, from 1.
    pub position: u64,
    /// The sink's state: its count of those records, including this one.
    pub count: u64,
}
