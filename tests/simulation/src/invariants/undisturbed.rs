//! Guarantee `undisturbed`: failures of coordinators, of their network links and of mirrors restart no task.

use std::collections::BTreeSet;

use tidemill_coordinator::engine::replicated::{CommandBody, Response};
use tidemill_model::id::JobId;

use crate::sim::fact::ObservedEvent;

/// Words in the reason of a move to the mirrors.
pub(crate) const SUSPICION: &str = "does not answer";

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    #[error("job {job} was disturbed although nothing had happened to workers: {cause}")]
    Disturbed { job: JobId, cause: String },
    #[error("the takeover of job {job} restarted {restarted} tasks although nothing had happened to workers")]
    Restarted { job: JobId, restarted: u32 },
}

/// Faults that have affected workers or a job's tasks.
#[derive(Debug, Default)]
pub(crate) struct NoSpuriousRestartInvariant {
    workers_disturbed: bool,
    jobs_disturbed: BTreeSet<JobId>,
    /// Jobs that have moved by a restart, as for a priority. A takeover at that time counts their tasks too.
    relocated: BTreeSet<JobId>,
}

impl NoSpuriousRestartInvariant {
    /// Called once per entry, when the first replica applies it.
    pub(super) fn decided(&self, fact: &ObservedEvent<'_>) -> Result<(), Violation> {
        let ObservedEvent::Applied { command, response: Response::Done, .. } = fact else { return Ok(()) };
        let own = command.body.job().is_some_and(|job| self.jobs_disturbed.contains(&job));
        if self.workers_disturbed || own {
            return Ok(());
        }
        if let CommandBody::FailOver { job, cause, .. } | CommandBody::FailJob { job, cause } = &command.body
            && cause.kind.recoverable()
        {
            return Err(Violation::Disturbed { job: *job, cause: cause.to_string() });
        }
        if let CommandBody::Relocate { job, reason, .. } = &command.body
            && reason.contains(SUSPICION)
        {
            return Err(Violation::Disturbed { job: *job, cause: reason.clone() });
        }
        if let CommandBody::RecordTakeover { job, restarted, .. } = &command.body
            && *restarted > 0
            && !self.relocated.contains(job)
        {
            return Err(Violation::Restarted { job: *job, restarted: *restarted });
        }
        Ok(())
    }

    pub(super) fn observe(&mut self, fact: &ObservedEvent<'_>) {
        if let ObservedEvent::Applied { command, response: Response::Done, .. } = fact
            && let CommandBody::Relocate { job, .. } = &command.body
        {
            self.relocated.insert(*job);
        }
        if let ObservedEvent::CommitUnwanted { job } = fact {
            self.jobs_disturbed.insert(*job);
        }
        let ObservedEvent::WorkersDisturbed { job } = fact else { return };
        self.workers_disturbed |= job.is_none();
        self.jobs_disturbed.extend(*job);
    }
}
