//! The event time from which a restored subtask resumes.

use tidemill_model::execution::Failure;

use super::TaskSetup;
use crate::checkpoint::{RestoreSourceKind, RestoredSnapshots};
use crate::engine::snapshot::StateId;
use crate::record::{END_OF_TIME, Timestamp};

impl TaskSetup {
    /// Returns whether to ignore a savepoint's watermarks, because the program deliberately reads earlier records.
    pub(super) fn ignores_watermarks(&self) -> bool {
        let of_savepoint = |restored: &RestoredSnapshots| restored.origin() != RestoreSourceKind::Checkpoint;
        self.context.plan().ignores_watermarks && self.restored.as_ref().is_some_and(of_savepoint)
    }

    /// Returns whether event time starts again instead of resuming from a stored time. A time in the future would make
    /// all records late, so neither a job with a limit takes it, nor the previous program from a faulty successor.
    pub(crate) fn discards_time(&self, stored: Timestamp) -> bool {
        self.ignores_watermarks() || stored != END_OF_TIME && self.future.is_some_and(|future| stored > future)
    }

    /// Returns the watermark from which an operator resumes, so late records stay late.
    pub(crate) fn restored_watermark(&self, id: &StateId) -> Result<Timestamp, Failure> {
        if self.ignores_watermarks() {
            return Ok(Timestamp::MIN);
        }
        let watermark = self.stored_watermark(id)?;
        if self.discards_time(watermark) {
            tracing::warn!(operator = id.operator, watermark, "discarding a stored watermark in the future");
            return Ok(Timestamp::MIN);
        }
        Ok(watermark)
    }

    /// Returns the highest event time that the inherited subtasks had reached.
    pub(crate) fn restored_latest(&self, id: &StateId) -> Result<Timestamp, Failure> {
        let times = self.restored_values(id)?.into_iter();
        Ok(times.filter(|time| *time != END_OF_TIME && !self.discards_time(*time)).max().unwrap_or(Timestamp::MIN))
    }

    /// Returns the watermark that an operator had sent. It sends that again, because gates start without watermarks.
    pub(crate) fn sent_watermark(&self, id: &StateId) -> Result<Timestamp, Failure> {
        let lowest = self.union_values(id)?.into_iter().min();
        Ok(lowest.filter(|time| !self.discards_time(*time)).unwrap_or(Timestamp::MIN))
    }

    /// Returns an operator's minimum stored watermark over the restored subtasks, even if event time starts again.
    pub(crate) fn stored_watermark(&self, id: &StateId) -> Result<Timestamp, Failure> {
        // Skip finished subtasks' watermarks, because there may be new input now.
        let watermarks = self.union_values(id)?.into_iter().filter(|time| *time != END_OF_TIME);
        Ok(watermarks.min().unwrap_or(Timestamp::MIN))
    }
}
