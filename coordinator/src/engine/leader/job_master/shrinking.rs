//! Lets a job that has lost slots double up in those that are left.

use std::time::Duration;

use tidemill_model::job::JobStatus;
use tidemill_model::time::Instant;

use super::JobMaster;
use super::slots::scheduled_slots;
use crate::engine::leader::placement::{HeldSlots, SlotKey, double_up};

impl JobMaster {
    /// Returns the slots in which the awaiting subtasks can start now.
    ///
    /// # Errors
    ///
    /// Returns the smallest useful grant, if the job must wait.
    pub(super) fn slots_to_start(&mut self, now: Instant, missing: &[SlotKey]) -> Result<HeldSlots, usize> {
        let possible_since = self.shrinking.possible_since.take().unwrap_or(now);
        if missing.is_empty() {
            return Ok(self.slots.held.clone());
        }
        let wait = self.shrink_wait().filter(|_| self.job.status == JobStatus::Restarting).ok_or(missing.len())?;
        let mut usable = self.slots.held.clone();
        usable.retain(|_, slot| self.usable(*slot));
        if let Some(held) = self.double_up_at_mirrors(usable.clone(), missing) {
            return Ok(held);
        }
        let doubled = double_up(usable, missing, &scheduled_slots(self.job.schedule.as_ref()))?;
        if now.since(possible_since) >= wait || self.moving.gives_way() {
            return Ok(doubled);
        }
        self.shrinking.possible_since = Some(possible_since);
        Err(1)
    }

    /// Returns how long the job waits for missing slots. `None`: it must have them all.
    pub(super) fn shrink_wait(&self) -> Option<Duration> {
        self.settings.slot_wait.filter(|_| !self.shrinking.is_too_large)
    }

    /// Explains that the job runs in too few slots; `None` if it has all.
    pub fn shortage_reason(&self) -> Option<String> {
        let needed = self.job.spec.graph.slots_needed();
        let when = if self.checkpoints.is_some() { "once slots are free" } else { "at its next restart" };
        let shortage = Some(self.shrinking.shortage).filter(|shortage| *shortage > 0)?;
        Some(format!("only for slots: the job runs, but lacks {shortage} of its {needed} slots; it spreads out {when}"))
    }
}
