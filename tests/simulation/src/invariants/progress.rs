//! Guarantee `progress`: while a fault lasts, each job that could work completes checkpoints, reshapes and stops in
//! time. Leadership and jobs come to rest, and do not move at all if every machine has the same fault.

use std::collections::BTreeMap;
use std::time::Duration;

use tidemill_coordinator::engine::replicated::{CommandBody, JobState, Response};
use tidemill_model::execution::FailureKind;
use tidemill_model::id::{JobId, NodeId};
use tidemill_model::job::JobStatus;

use crate::sim::fact::ObservedEvent;

/// Time for each goal, and for the moves that a fault causes. Each new fault restarts it.
const DEADLINE: Duration = Duration::from_secs(15);

/// Time for a reshape beside a slow task manager. A job stays there while its checkpoints complete, and a reshape needs
/// several of them.
const SLOW_RESHAPE_DEADLINE: Duration = Duration::from_secs(45);

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    #[error("job {job} is {status}, and has not reached {goal:?} within {deadline:?}")]
    Overdue { job: JobId, status: &'static str, goal: Goal, deadline: Duration },
    #[error("leader {from} hands over to {to}, although no recent fault calls for that")]
    LeaderFlaps { from: NodeId, to: NodeId },
    #[error("a new epoch begins, although the fault calls for only {allowed}")]
    NeedlessEpoch { allowed: u64 },
    #[error("job {job} leaves a task manager, although no recent fault calls for that: {cause}")]
    JobFlaps { job: JobId, cause: String },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Goal {
    /// This number of completed checkpoints.
    Checkpoints(u64),
    /// The end of the reshape with this number.
    ReshapeEnd(u32),
    JobEnd,
}

#[derive(Debug, Default)]
pub(crate) struct ProgressInvariant {
    open_since: BTreeMap<(JobId, Goal), Duration>,
    /// The time from which nothing may move; `None` before the first fault, and under random faults.
    rest_from: Option<Duration>,
}

impl ProgressInvariant {
    /// Restarts the deadlines. `is_everywhere` tells whether the fault hits all machines alike.
    pub(crate) fn note_fault(&mut self, now: Duration, is_everywhere: bool) {
        self.open_since.clear();
        self.rest_from = Some(if is_everywhere && self.rest_from.is_none() { now } else { now + DEADLINE });
    }

    /// Checks the deadlines of the jobs that could work.
    pub(crate) fn check<'a>(
        &mut self,
        now: Duration,
        has_slow_worker: bool,
        jobs: impl Iterator<Item = &'a JobState>,
    ) -> Result<(), Violation> {
        let before = std::mem::take(&mut self.open_since);
        for state in jobs {
            let job = state.spec.id;
            for goal in goals(state) {
                let since = before.get(&(job, goal)).copied().unwrap_or(now);
                let is_slowed = has_slow_worker && matches!(goal, Goal::ReshapeEnd(_));
                let deadline = if is_slowed { SLOW_RESHAPE_DEADLINE } else { DEADLINE };
                if now >= since + deadline {
                    return Err(Violation::Overdue { job, status: state.status.name(), goal, deadline });
                }
                self.open_since.insert((job, goal), since);
            }
        }
        Ok(())
    }

    pub(crate) fn observe(&self, now: Duration, fact: &ObservedEvent<'_>) -> Result<(), Violation> {
        if self.rest_from.is_none_or(|from| now < from) {
            return Ok(());
        }
        if let ObservedEvent::LeaderHandsOver { from, to } = *fact {
            return Err(Violation::LeaderFlaps { from, to });
        }
        if let ObservedEvent::Applied { command, response: Response::Done, .. } = fact
            && let CommandBody::FailOver { job, cause, .. } = &command.body
            && cause.kind == FailureKind::TaskManagerLost
        {
            return Err(Violation::JobFlaps { job: *job, cause: cause.to_string() });
        }
        Ok(())
    }
}

fn goals(job: &JobState) -> Vec<Goal> {
    match job.status {
        JobStatus::Running | JobStatus::Restarting => {
            let next = Goal::Checkpoints(job.checkpoints.completed_count + 1);
            let checkpoint = job.spec.settings.checkpointing.is_some().then_some(next);
            let reshape = job.reshaping.pending.as_ref().map(|pending| Goal::ReshapeEnd(pending.number));
            [checkpoint, reshape, job.stop.is_some().then_some(Goal::JobEnd)].into_iter().flatten().collect()
        }
        JobStatus::Committing | JobStatus::Cancelling | JobStatus::Failing(_) => vec![Goal::JobEnd],
        // A job that has never run may wait for other jobs' slots.
        JobStatus::Created | JobStatus::Finished(_) | JobStatus::Canceled | JobStatus::Failed(_) => Vec::new(),
    }
}
