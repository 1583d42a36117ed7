//! A task manager's fence never decreases, and is raised before the report. Commands from lower epochs or for other
//! incarnations are refused.

use std::collections::BTreeMap;

use tidemill_model::id::{LeaderEpoch, TaskManagerId};

use crate::sim::fact::ObservedEvent;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    #[error("the fence of task manager {task_manager} fell from {before} to {after}")]
    WentBack { task_manager: TaskManagerId, before: LeaderEpoch, after: LeaderEpoch },
    #[error("task manager {task_manager} obeyed {command} of epoch {epoch} although it had heard of epoch {highest}")]
    Obeyed { task_manager: TaskManagerId, command: String, epoch: LeaderEpoch, highest: LeaderEpoch },
    #[error("task manager {task_manager} obeyed {command}, which was meant for {addressee}")]
    NotAddressed { task_manager: TaskManagerId, addressee: TaskManagerId, command: String },
    #[error("task manager {task_manager} reported to epoch {epoch} behind a fence of {fence}")]
    ReportedFirst { task_manager: TaskManagerId, epoch: LeaderEpoch, fence: LeaderEpoch },
}

/// The highest epoch that each incarnation has seen.
#[derive(Debug, Default)]
pub(crate) struct FencingInvariant {
    highest: BTreeMap<TaskManagerId, LeaderEpoch>,
}

impl FencingInvariant {
    pub(super) fn observe(&mut self, fact: &ObservedEvent<'_>) -> Result<(), Violation> {
        if let ObservedEvent::Reported { task_manager, epoch, fence } = fact
            && fence < epoch
        {
            return Err(Violation::ReportedFirst { task_manager: *task_manager, epoch: *epoch, fence: *fence });
        }
        let ObservedEvent::Directed { task_manager, addressee, epoch, before, after, command, refused } = fact else {
            return Ok(());
        };
        let task_manager = *task_manager;
        let addressee = *addressee;
        if after < before {
            return Err(Violation::WentBack { task_manager, before: *before, after: *after });
        }
        if *refused {
            return Ok(());
        }
        let command = || command.map_or_else(|| "Welcome".to_owned(), |command| format!("{command:.60?}"));
        if addressee != task_manager {
            return Err(Violation::NotAddressed { task_manager, addressee, command: command() });
        }
        let highest = self.highest.entry(task_manager).or_default();
        if epoch < highest {
            let epoch = *epoch;
            let highest = *highest;
            return Err(Violation::Obeyed { task_manager, command: command(), epoch, highest });
        }
        *highest = *epoch;
        Ok(())
    }
}
