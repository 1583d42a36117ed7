//! Ends a restore by checking what the program's types have made of the stored values.

use tidemill_model::execution::{Failure, FailureKind};

use super::TaskSetup;
use crate::state::take_type_changes;

impl TaskSetup {
    /// Fails if a stored value is unreadable, or was dropped without the user's consent. All operators must be open.
    ///
    /// The check before an upgrade, or before a start from a savepoint, has read only a sample.
    pub(crate) fn check_restored_values(&self) -> Result<(), Failure> {
        #[cfg_attr(not(feature = "rocksdb"), expect(unused_variables, reason = "no store"))]
        let Some(restored) = &self.restored else { return Ok(()) };
        // A standby has read what it loaded.
        if self.reads_foreign_base() {
            self.read_store()?;
        }
        let Some(losses) = take_type_changes().unexpected_losses() else { return Ok(()) };
        if !self.refuses_losses {
            // RocksDB's files still have what was dropped, so the next rescale would find the same loss.
            #[cfg(feature = "rocksdb")]
            if let Some(store) = self.backend.store().filter(|_| self.foreign_read.is_some() && restored.has_store()) {
                store.rewrite_unproven().map_err(|error| self.store_failure("restore", &error))?;
            }
            return Ok(());
        }
        let message = format!("cannot restore state: {losses}; otherwise pass --allow-non-restored-state");
        Err(self.context.failure(FailureKind::InvalidInput, None, message))
    }

    /// Returns whether this setup loads a whole snapshot that another program may have written.
    pub(in crate::task) fn reads_foreign_base(&self) -> bool {
        self.foreign_read.is_some() && !self.skips_layers
    }

    /// Reads those values in restored RocksDB files that a changed program may misread.
    #[cfg_attr(not(feature = "rocksdb"), expect(clippy::unnecessary_wraps, clippy::unused_self, reason = "no store"))]
    pub(super) fn read_store(&self) -> Result<(), Failure> {
        #[cfg(feature = "rocksdb")]
        if let Some(store) = self.backend.store()
            && self.restored.as_ref().is_some_and(crate::checkpoint::RestoredSnapshots::has_store)
        {
            store.read_unproven(self.is_standby).map_err(|(id, error)| {
                let state = crate::checkpoint::StateName(id);
                self.context.failure(error.kind(), None, format!("cannot restore {state} from checkpoint: {error}"))
            })?;
        }
        Ok(())
    }
}
