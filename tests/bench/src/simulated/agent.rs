//! A simulated task manager's jobs. Attempts run at once, report figures, and acknowledge each checkpoint.
//!
//! A job's first vertex stores its state inline, and each other subtask writes a file. Jobs of the priority `high` want
//! mirrors, which have their copies at once.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context, Result};
use tidemill_model::checkpoint::{
    CheckpointAction, CheckpointCommand, CheckpointOutcome, CheckpointReport, StateHandle, SubtaskState,
};
use tidemill_model::execution::{AttemptReport, ExecutionState, TerminalState};
use tidemill_model::health::{CheckSubject, MachineHealth};
use tidemill_model::id::{CheckpointId, ExecutionAttemptId, JobId};
use tidemill_model::protocol::{
    FinalizationKind, FinalizationReport, MirrorCopy, Progress, Report, TaskManagerCommand, TaskManagerMessage,
};
use tidemill_model::sharing::Priority;
use tidemill_model::status::{ExecutorFigures, ProcessFigures, SubtaskFigures, Work};
use tidemill_proto::pb::task_manager_message::Message as ToLeader;
use tidemill_proto::version::{PROTOCOL_VERSION, RELEASE};
use tidemill_proto::{convert, pb};

use super::SharedTally;

/// Executors send figures every 2 s.
const HEARTBEATS_PER_FIGURES: u64 = 4;
const INLINE_STATE_BYTES: usize = 200;

#[derive(Default)]
struct HostedJob {
    attempts: BTreeSet<ExecutionAttemptId>,
    /// `None` if the job takes no checkpoints.
    folder: Option<PathBuf>,
    wants_mirror: bool,
    copy: Option<MirrorCopy>,
    /// The acknowledgements whose checkpoints have not ended.
    acknowledged: Vec<CheckpointReport>,
}

pub(super) struct Agent {
    pub(super) hello: pb::Hello,
    number: u32,
    jobs: BTreeMap<JobId, HostedJob>,
    heartbeats: u64,
    /// `None` if the leader has the verdicts.
    unsent_health: Option<MachineHealth>,
    tally: SharedTally,
}

impl Agent {
    pub(super) fn new(number: u32, zone: &str, slots: u32, data_address: SocketAddr, tally: SharedTally) -> Self {
        let name = format!("agent-{number}");
        let hello = pb::Hello {
            task_manager_id: convert::uuid_bytes(uuid::Uuid::now_v7()),
            installation: Some(pb::Installation {
                host_name: name.clone(),
                release: RELEASE.to_owned(),
                ..pb::Installation::default()
            }),
            name,
            data_address: data_address.to_string(),
            zone: zone.to_owned(),
            slots,
            slot_memory_bytes: 1 << 20,
            process_id: std::process::id(),
            protocol_version: PROTOCOL_VERSION,
            mirrors: true,
            ..pb::Hello::default()
        };
        Self { hello, number, jobs: BTreeMap::new(), heartbeats: 0, unsent_health: None, tally }
    }

    /// Returns the session's first report.
    pub(super) fn begin_session(&mut self) -> Report {
        self.check(&pb::CheckList::default());
        let attempts = self.jobs.values().flat_map(|job| &job.attempts);
        Report {
            attempts: attempts.map(|&attempt| AttemptReport { attempt, state: ExecutionState::Running }).collect(),
            hosted: self.jobs.keys().copied().collect(),
            checkpoints: self.jobs.values().flat_map(|job| job.acknowledged.clone()).collect(),
            ..Report::default()
        }
    }

    /// Passes all checks.
    pub(super) fn check(&mut self, checks: &pb::CheckList) {
        self.tally.lock().probed.insert(self.number, checks.folders.len());
        let reported = checks.folders.iter().filter(|folder| !folder.is_relaxed);
        let subjects =
            reported.map(|folder| CheckSubject::Folder(folder.directory.clone())).chain([CheckSubject::Disk]);
        self.unsent_health = Some(MachineHealth::new(subjects.map(|subject| (subject, Ok(()))).collect()));
    }

    pub(super) fn heartbeat(&mut self) -> pb::TaskManagerMessage {
        self.heartbeats += 1;
        let sequence = self.heartbeats;
        let progress = self.jobs.iter().map(|(id, job)| (*id, job.progress(sequence))).collect();
        let mut message: pb::TaskManagerMessage = TaskManagerMessage::Heartbeat { sequence, progress }.into();
        if let Some(ToLeader::Heartbeat(heartbeat)) = &mut message.message {
            heartbeat.health = self.unsent_health.take().map(Into::into);
        }
        message
    }

    /// Returns the answers to a command.
    pub(super) fn obey(&mut self, command: TaskManagerCommand) -> Result<Vec<TaskManagerMessage>> {
        let mut answers = Vec::new();
        match command {
            TaskManagerCommand::Deploy { spec, deployment } => {
                let job = self.jobs.entry(spec.id).or_default();
                let settings = spec.settings.checkpointing.as_ref();
                job.folder = settings.map(|settings| PathBuf::from(&settings.directory).join(spec.id.to_string()));
                job.wants_mirror = spec.priority() == Priority::High;
                let mut tally = self.tally.lock();
                for attempt in deployment.start {
                    job.attempts.insert(attempt);
                    tally.deployed += 1;
                    tally.running.entry(spec.id).or_default().insert(attempt, self.number);
                    for state in [ExecutionState::Deploying, ExecutionState::Initializing, ExecutionState::Running] {
                        answers.push(TaskManagerMessage::Attempt(AttemptReport { attempt, state }));
                    }
                }
            }
            TaskManagerCommand::Cancel { attempts } => {
                for attempt in attempts {
                    self.jobs.entry(attempt.job).or_default().attempts.remove(&attempt);
                    self.count_stop(attempt);
                    let state = ExecutionState::Terminal(TerminalState::Canceled);
                    answers.push(TaskManagerMessage::Attempt(AttemptReport { attempt, state }));
                }
            }
            TaskManagerCommand::Release { job } => {
                for attempt in self.jobs.remove(&job).unwrap_or_default().attempts {
                    self.count_stop(attempt);
                }
            }
            TaskManagerCommand::Finalize { spec, finalization } => {
                let kind = FinalizationKind::of(&finalization);
                answers.push(TaskManagerMessage::Finalized(FinalizationReport { job: spec.id, kind, failure: None }));
            }
            TaskManagerCommand::Checkpoint(command) => {
                answers.extend(self.checkpoint(&command)?.into_iter().map(TaskManagerMessage::Checkpoint));
            }
            TaskManagerCommand::Mirror(order) => {
                let job = self.jobs.entry(order.spec.id).or_default();
                let copy = MirrorCopy { checkpoint: order.checkpoint, subtasks: order.subtasks.into_iter().collect() };
                job.copy = Some(copy).filter(|copy| !copy.subtasks.is_empty());
                self.jobs.retain(|_, job| job.copy.is_some() || !job.attempts.is_empty());
            }
            TaskManagerCommand::Welcome
            | TaskManagerCommand::HeartbeatAnswer { .. }
            | TaskManagerCommand::Acknowledge { .. }
            | TaskManagerCommand::ReportJob { .. }
            | TaskManagerCommand::Prepare(_)
            | TaskManagerCommand::Preload(_)
            | TaskManagerCommand::Dismiss { .. }
            | TaskManagerCommand::Watermarks(_) => {}
        }
        Ok(answers)
    }

    fn count_stop(&self, attempt: ExecutionAttemptId) {
        let mut tally = self.tally.lock();
        tally.stopped += 1;
        tally.running.entry(attempt.job).or_default().remove(&attempt);
    }

    fn checkpoint(&mut self, command: &CheckpointCommand) -> Result<Vec<CheckpointReport>> {
        let checkpoint = command.checkpoint;
        let mut reports = Vec::new();
        for &attempt in &command.attempts {
            let Some(job) = self.jobs.get_mut(&attempt.job) else { continue };
            if command.action.snapshot().is_some() {
                let outcome = CheckpointOutcome::Acknowledged(job.snapshot(attempt, checkpoint)?);
                let report = CheckpointReport { attempt, checkpoint, outcome };
                job.acknowledged.push(report.clone());
                reports.push(report);
                continue;
            }
            job.acknowledged.retain(|report| report.checkpoint > checkpoint);
            if command.action == CheckpointAction::NotifyComplete {
                let is_first = attempt.vertex.vertex.0 == 0 && attempt.vertex.subtask.0 == 0;
                *self.tally.lock().checkpoints.entry(attempt.job).or_default() += u64::from(is_first);
                reports.push(CheckpointReport { attempt, checkpoint, outcome: CheckpointOutcome::Notified });
            }
        }
        Ok(reports)
    }
}

impl HostedJob {
    fn snapshot(&self, attempt: ExecutionAttemptId, checkpoint: CheckpointId) -> Result<SubtaskState> {
        if attempt.vertex.vertex.0 == 0 {
            let position = checkpoint.0.to_le_bytes().into_iter().cycle().take(INLINE_STATE_BYTES);
            return Ok(SubtaskState(vec![StateHandle::Inline(position.collect())]));
        }
        let folder = self.folder.as_ref().context("a job without a folder takes a checkpoint")?;
        let path = format!("{checkpoint}/{}", uuid::Uuid::new_v4());
        fs::create_dir_all(folder.join(checkpoint.to_string()))?;
        fs::write(folder.join(&path), "")?;
        Ok(SubtaskState(vec![StateHandle::File { path, offset: 0, length: 0, checksum: 0 }]))
    }

    /// Returns counts that rise with each heartbeat.
    fn progress(&self, heartbeat: u64) -> Progress {
        let mut progress = Progress { copy: self.copy.clone(), ..Progress::default() };
        let Some(first) = self.attempts.first() else { return progress };
        progress.records_in = heartbeat;
        progress.records_out = heartbeat;
        progress.wants_mirror = self.wants_mirror;
        if heartbeat.is_multiple_of(HEARTBEATS_PER_FIGURES) {
            let work = |count| Work { records_in: count, records_out: count, idle_ms: 500 * count, ..Work::default() };
            let figures =
                SubtaskFigures { total: work(heartbeat), recent: work(HEARTBEATS_PER_FIGURES), ..Default::default() };
            let subtasks = self.attempts.iter().map(|attempt| (attempt.vertex, figures.clone())).collect();
            let process = ProcessFigures::default();
            progress.figures.push(Arc::new(ExecutorFigures { attempt: first.attempt, process, subtasks }));
        }
        progress
    }
}
