//! Rolls an upgrade back if the new program cannot reach a system.

use tidemill_model::time::Instant;

use crate::engine::leader::job_master::{JobMaster, JobMasterAction};
use crate::engine::leader::outage_watch::OutageWatch;
use crate::engine::replicated::ReshapeCommand;

impl JobMaster {
    /// Begins to watch at an upgrade's hand-over. Another reshape's successor connects anew, so its watch begins again.
    pub(super) fn watch_for_outage(&mut self, is_running: bool) {
        let upgrade = if self.job.reshaping.is_upgrading() {
            (is_running && self.outage().is_none()).then_some(self.reshape.current.number)
        } else {
            self.reshape.outage_watch.as_ref().map(|watch| watch.upgrade)
        };
        self.reshape.outage_watch = upgrade.map(OutageWatch::new);
    }

    /// Returns whether it has asked to roll an upgrade back, which has no effect after the trial.
    pub(super) fn roll_back_at_outage(&mut self, now: Instant, actions: &mut Vec<JobMasterAction>) -> bool {
        let Some(mut watch) = self.reshape.outage_watch.take() else { return false };
        let outage = self.outage();
        let has_started = outage.is_some() || self.job.reshaping.switch().is_none();
        match (has_started.then(|| watch.verdict(now, outage.is_some())).flatten(), outage) {
            (Some(true), Some(reason)) => {
                self.decide_reshape(ReshapeCommand::Abandon { number: watch.upgrade, reason }, actions)
            }
            (Some(_), _) => {}
            (None, _) => self.reshape.outage_watch = Some(watch),
        }
        self.deciding
    }
}
