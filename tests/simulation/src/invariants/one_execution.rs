//! An attempt is started at most once, across all task managers.

use std::collections::BTreeMap;

use tidemill_model::id::{ExecutionAttemptId, TaskManagerId};

use crate::sim::fact::ObservedEvent;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    #[error("attempt {attempt} was started on task manager {second} after it had been on {first}")]
    Again { attempt: ExecutionAttemptId, first: TaskManagerId, second: TaskManagerId },
}

#[derive(Debug, Default)]
pub(crate) struct SingleExecutionInvariant {
    started: BTreeMap<ExecutionAttemptId, TaskManagerId>,
}

impl SingleExecutionInvariant {
    pub(super) fn observe(&mut self, fact: &ObservedEvent<'_>) -> Result<(), Violation> {
        if let ObservedEvent::TaskStarted { attempt, task_manager, .. } = fact
            && let Some(first) = self.started.insert(*attempt, *task_manager)
        {
            return Err(Violation::Again { attempt: *attempt, first, second: *task_manager });
        }
        Ok(())
    }
}
