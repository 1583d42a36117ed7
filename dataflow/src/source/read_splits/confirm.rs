//! Tells a source the positions in its job's last checkpoint.

use std::sync::Arc;

use tidemill_model::id::JobId;

use super::{ENDED, SPLITS};
use crate::checkpoint::RestoredSnapshots;
use crate::engine::snapshot::StateId;
use crate::source::Source;
use crate::user_error::UserError;

/// Confirms the positions that the source with this uid has in the snapshots of all subtasks.
pub(crate) type Confirmer = Arc<dyn Fn(JobId, &str, &[RestoredSnapshots]) -> Result<(), UserError> + Send + Sync>;

pub(crate) fn confirmer<S: Source>(source: S) -> Confirmer {
    Arc::new(move |job, uid, snapshots| {
        let mut splits = Vec::new();
        for name in [ENDED, SPLITS] {
            let id = StateId { operator: uid.to_owned(), name: name.to_owned() };
            for snapshot in snapshots {
                for value in snapshot.values_of_any_type(&id)? {
                    splits.extend(value.decode::<Vec<S::Split>>()?);
                }
            }
        }
        let mut source = source.clone();
        source.set_job(&job.to_string());
        source.confirm(splits)
    })
}
