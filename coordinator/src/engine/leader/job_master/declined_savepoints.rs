//! Ends a stop or an upgrade whose savepoints keep failing.
//!
//! A stopping job accepts no change, and cancelling it may delete its checkpoints. The stop is therefore withdrawn. The
//! job runs on, and retains its checkpoints however it ends.

use tidemill_model::execution::{Failure, FailureKind};
use tidemill_model::job::StopMode;

use super::{JobMaster, JobMasterAction};
use crate::engine::replicated::{CommandBody, ReshapeCommand};

impl JobMaster {
    /// Returns whether the leader has proposed to give up.
    pub(super) fn give_up_savepoint(&mut self, actions: &mut Vec<JobMasterAction>) -> bool {
        let Some(checkpoints) = self.checkpoints.as_mut().filter(|_| !self.deciding) else { return false };
        let upgrade =
            self.job.reshaping.pending.as_ref().filter(|it| it.switch.is_none() && self.job.reshaping.is_upgrading());
        if self.job.stop != Some(StopMode::Suspend) && upgrade.is_none() {
            checkpoints.declines.clear();
        }
        let Some(reason) = checkpoints.declines.take_verdict() else { return false };

        if let Some(number) = upgrade.map(|upgrade| upgrade.number) {
            let reason = format!("cannot take a savepoint: {reason}");
            self.decide_reshape(ReshapeCommand::Abandon { number, reason }, actions);
        } else {
            let message = format!("cannot stop at a savepoint: {reason}");
            let cause = Failure::new(FailureKind::InvalidInput, message);
            self.decide(CommandBody::WithdrawStop { job: self.job.spec.id, cause }, actions);
        }
        true
    }

    pub(super) fn stop_withdrawn(&mut self) {
        tracing::warn!(job_id = %self.job.spec.id, "the stop is withdrawn, because its savepoints keep failing");
        if let Some(checkpoints) = &mut self.checkpoints {
            checkpoints.forget_savepoint();
        }
    }
}
