//! A task manager of a release without hand-overs gets no command that it would refuse or misread.

use tidemill_model::checkpoint::CheckpointAction;
use tidemill_model::id::TaskManagerId;
use tidemill_model::protocol::TaskManagerCommand;

use super::NewestReplicaState;
use crate::sim::fact::ObservedEvent;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("task manager {task_manager} runs an earlier release, and was sent: {command}")]
pub struct Violation {
    task_manager: TaskManagerId,
    command: String,
}

#[expect(clippy::wildcard_enum_match_arm, reason = "few commands are new")]
pub(super) fn observe(truth: &NewestReplicaState, fact: &ObservedEvent<'_>) -> Result<(), Violation> {
    let ObservedEvent::Sent { task_manager, command, .. } = *fact else { return Ok(()) };
    let is_new = match command {
        TaskManagerCommand::Prepare(_)
        | TaskManagerCommand::Preload(_)
        | TaskManagerCommand::Mirror(_)
        | TaskManagerCommand::Watermarks(_)
        | TaskManagerCommand::Dismiss { .. } => true,
        TaskManagerCommand::Checkpoint(command) => {
            matches!(
                command.action,
                CheckpointAction::Hold(_)
                    | CheckpointAction::Round { .. }
                    | CheckpointAction::Aligned
                    | CheckpointAction::Resume
            )
        }
        TaskManagerCommand::Deploy { deployment, .. } => deployment.inheritance.checkpoint.is_some(),
        _ => false,
    };
    if is_new && truth.outdated.contains(&task_manager) {
        return Err(Violation { task_manager, command: command.to_string() });
    }
    Ok(())
}
