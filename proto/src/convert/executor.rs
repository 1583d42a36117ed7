//! The messages on the control socket between a task manager and an executor.

use std::path::PathBuf;
use std::time::Duration;

use tidemill_model::id::{CheckpointId, SubtaskIndex};
use tidemill_model::protocol::{
    CollectedRecords, ExecutorCommand, ExecutorEvent, ExecutorLaunchConfig, ExecutorMessage, InputWatermark,
    MirrorCopy, Progress,
};

use super::task_manager::{kind_from_pb, kind_to_pb};
use super::{
    Error, all, cluster_id, finalization_from_pb, finalization_to_pb, fingerprint, fingerprint_bytes, list,
    release_text, required, task_manager_id, uuid_bytes,
};
use crate::data_socket::PEER_TIMEOUT_DEFAULT;
use crate::pb;
use crate::pb::executor_command::{CancelTasks, Command, FinalizeExecutor, LoadState, MirrorState};
use crate::pb::executor_event::{self, AttemptChanged, Event, Finalized, Loaded, Ready};
use crate::version::reported_release;

impl From<ExecutorLaunchConfig> for pb::ExecutorCommand {
    fn from(launch: ExecutorLaunchConfig) -> Self {
        let start = pb::ExecutorStart {
            spec: Some(launch.spec.into()),
            cluster_id: uuid_bytes(launch.cluster.0),
            task_manager_id: uuid_bytes(launch.task_manager.0),
            memory_bytes: launch.memory_bytes,
            memory_limit_bytes: launch.memory_limit_bytes,
            // The wire carries only UTF-8 paths.
            local_state_folder: launch.local_state.and_then(|path| path.into_os_string().into_string().ok()),
            mirror_folder: launch.mirror_folder.and_then(|path| path.into_os_string().into_string().ok()),
            folder: launch.folder.display().to_string(),
            secrets: launch.secrets.into_iter().map(|(name, value)| (name, value.0.into())).collect(),
            peer_timeout_ms: u64::try_from(launch.peer_timeout.as_millis()).ok(),
            plans: launch.plans,
            relays_watermarks: true,
            release: release_text(launch.release),
        };
        Self { command: Some(Command::Start(start)) }
    }
}

impl TryFrom<pb::ExecutorStart> for ExecutorLaunchConfig {
    type Error = Error;

    fn try_from(start: pb::ExecutorStart) -> Result<Self, Error> {
        let spec = required(start.spec, "ExecutorStart.spec")?;
        Ok(Self {
            spec: spec.try_into()?,
            cluster: cluster_id(&start.cluster_id, "ExecutorStart.cluster_id")?,
            task_manager: task_manager_id(&start.task_manager_id, "ExecutorStart.task_manager_id")?,
            memory_bytes: start.memory_bytes,
            memory_limit_bytes: start.memory_limit_bytes,
            local_state: start.local_state_folder.map(PathBuf::from),
            mirror_folder: start.mirror_folder.map(PathBuf::from),
            folder: start.folder.into(),
            secrets: super::secrets(start.secrets),
            peer_timeout: start.peer_timeout_ms.map_or(PEER_TIMEOUT_DEFAULT, Duration::from_millis),
            plans: start.plans,
            release: reported_release(&start.release, start.relays_watermarks),
        })
    }
}

impl From<ExecutorCommand> for pb::ExecutorCommand {
    fn from(command: ExecutorCommand) -> Self {
        let command = match command {
            ExecutorCommand::Deploy(deployment) => Command::Deploy(deployment.into()),
            ExecutorCommand::Cancel(attempts) => {
                Command::Cancel(CancelTasks { attempts: attempts.into_iter().map(Into::into).collect() })
            }
            ExecutorCommand::Finalize(finalization) => {
                let (action, attempts, checkpoint, keeps_staged) = finalization_to_pb(finalization);
                Command::Finalize(FinalizeExecutor { action: action.into(), attempts, checkpoint, keeps_staged })
            }
            ExecutorCommand::Checkpoint(command) => Command::Checkpoint(command.into()),
            ExecutorCommand::Watermarks(groups) => Command::Watermarks(pb::GroupWatermarks { groups: all(groups) }),
            ExecutorCommand::Mirror { checkpoint, subtasks } => Command::Mirror(MirrorState {
                checkpoint: checkpoint.0,
                subtasks: subtasks.into_iter().map(Into::into).collect(),
            }),
            ExecutorCommand::Load { schedule, checkpoint } => {
                Command::Load(LoadState { schedule: Some(schedule.into()), checkpoint: checkpoint.0 })
            }
        };
        pb::ExecutorCommand { command: Some(command) }
    }
}

impl TryFrom<pb::ExecutorCommand> for ExecutorCommand {
    type Error = Error;

    fn try_from(command: pb::ExecutorCommand) -> Result<Self, Error> {
        let field = "ExecutorCommand.command";
        Ok(match required(command.command, field)? {
            Command::Deploy(deployment) => Self::Deploy(deployment.try_into()?),
            Command::Cancel(cancel) => Self::Cancel(list(cancel.attempts)?),
            Command::Finalize(FinalizeExecutor { action, attempts, checkpoint, keeps_staged }) => {
                Self::Finalize(finalization_from_pb(action, attempts, checkpoint, keeps_staged)?)
            }
            Command::Checkpoint(checkpoint) => Self::Checkpoint(checkpoint.try_into()?),
            Command::Load(LoadState { schedule, checkpoint }) => Self::Load {
                schedule: required(schedule, "LoadState.schedule")?.try_into()?,
                checkpoint: CheckpointId(checkpoint),
            },
            Command::Mirror(MirrorState { checkpoint, subtasks }) => {
                Self::Mirror { checkpoint: CheckpointId(checkpoint), subtasks: list(subtasks)? }
            }
            Command::Watermarks(answer) => Self::Watermarks(all(answer.groups)),
            Command::Start(_) => return Err(Error::Duplicate { field, key: "start".to_owned() }),
        })
    }
}

impl From<ExecutorMessage> for pb::ExecutorEvent {
    fn from(message: ExecutorMessage) -> Self {
        let event = match message {
            ExecutorMessage::Ready { fingerprint, release } => Event::Ready(Ready {
                fingerprint: fingerprint_bytes(fingerprint),
                hands_over: true,
                release: release_text(release),
            }),
            ExecutorMessage::Planned(plan) => Event::Planned((*plan).into()),
            ExecutorMessage::Loaded { checkpoint, obstacle } => {
                Event::Loaded(Loaded { checkpoint: checkpoint.0, obstacle })
            }
            ExecutorMessage::Watermarks(groups) => Event::Watermarks(pb::GroupWatermarks { groups: all(groups) }),
            ExecutorMessage::Refused(failure) => Event::Refused(failure.into()),
            ExecutorMessage::Task(ExecutorEvent::Attempt { report, collected }) => {
                let collected = collected.into_iter().map(collected_to_pb).collect();
                Event::Attempt(AttemptChanged { report: Some(report.into()), collected })
            }
            ExecutorMessage::Task(ExecutorEvent::Checkpoint(report)) => Event::Checkpoint(report.into()),
            ExecutorMessage::Finalized { kind, failure } => {
                Event::Finalized(Finalized { action: kind_to_pb(kind), failure: failure.map(Into::into) })
            }
            ExecutorMessage::Progress(Progress {
                records_in,
                records_out,
                firing_steps,
                outage,
                watermarks,
                figures,
                wants_mirror,
                copy,
                release: _,
            }) => Event::Progress(executor_event::Progress {
                copy: copy.map(Into::into),
                records_in,
                records_out,
                firing_steps,
                outage,
                wants_mirror,
                watermarks: watermarks.into_iter().map(Into::into).collect(),
                figures: figures.first().map(|figures| figures.as_ref().into()),
            }),
        };
        Self { event: Some(event) }
    }
}

impl TryFrom<pb::ExecutorEvent> for ExecutorMessage {
    type Error = Error;

    fn try_from(event: pb::ExecutorEvent) -> Result<Self, Error> {
        Ok(match required(event.event, "ExecutorEvent.event")? {
            Event::Ready(ready) => Self::Ready {
                fingerprint: fingerprint(&ready.fingerprint, "ExecutorEvent.Ready.fingerprint")?,
                release: reported_release(&ready.release, ready.hands_over),
            },
            Event::Planned(plan) => Self::Planned(Box::new(plan.try_into()?)),
            Event::Loaded(Loaded { checkpoint, obstacle }) => {
                Self::Loaded { checkpoint: CheckpointId(checkpoint), obstacle }
            }
            Event::Watermarks(report) => Self::Watermarks(all(report.groups)),
            Event::Refused(failure) => Self::Refused(failure.try_into()?),
            Event::Attempt(changed) => Self::Task(ExecutorEvent::Attempt {
                report: required(changed.report, "AttemptChanged.report")?.try_into()?,
                collected: changed.collected.into_iter().map(collected_from_pb).collect(),
            }),
            Event::Checkpoint(report) => Self::Task(ExecutorEvent::Checkpoint(report.try_into()?)),
            Event::Finalized(finalized) => Self::Finalized {
                kind: kind_from_pb(finalized.action, "ExecutorEvent.Finalized.action")?,
                failure: finalized.failure.map(TryInto::try_into).transpose()?,
            },
            Event::Progress(executor_event::Progress {
                records_in,
                records_out,
                firing_steps,
                outage,
                watermarks,
                figures,
                wants_mirror,
                copy,
            }) => Self::Progress(Progress {
                copy: copy.map(TryInto::try_into).transpose()?,
                records_in,
                records_out,
                firing_steps,
                outage,
                wants_mirror,
                watermarks: watermarks.into_iter().map(Into::into).collect(),
                figures: super::figures::shared(figures)?,
                release: None,
            }),
        })
    }
}

impl From<MirrorCopy> for pb::MirrorCopy {
    fn from(copy: MirrorCopy) -> Self {
        Self { checkpoint: copy.checkpoint.0, subtasks: copy.subtasks.into_iter().map(Into::into).collect() }
    }
}

impl TryFrom<pb::MirrorCopy> for MirrorCopy {
    type Error = Error;

    fn try_from(copy: pb::MirrorCopy) -> Result<Self, Error> {
        Ok(Self { checkpoint: CheckpointId(copy.checkpoint), subtasks: list(copy.subtasks)?.into_iter().collect() })
    }
}

fn collected_to_pb(collected: CollectedRecords) -> pb::CollectedRecords {
    let CollectedRecords { collect_index, subtask, records } = collected;
    pb::CollectedRecords { collect_index, subtask: subtask.0, records }
}

fn collected_from_pb(collected: pb::CollectedRecords) -> CollectedRecords {
    let pb::CollectedRecords { collect_index, subtask, records } = collected;
    CollectedRecords { collect_index, subtask: SubtaskIndex(subtask), records }
}

impl From<InputWatermark> for pb::InputWatermark {
    fn from(InputWatermark { operator, time, held_by }: InputWatermark) -> Self {
        Self { operator, time_ms: time, held_by }
    }
}

impl From<pb::InputWatermark> for InputWatermark {
    fn from(pb::InputWatermark { operator, time_ms, held_by }: pb::InputWatermark) -> Self {
        Self { operator, time: time_ms, held_by }
    }
}
