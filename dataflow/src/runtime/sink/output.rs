//! What becomes of a sink's files, and where.

use std::path::Path;

use tidemill_model::execution::{Failure, FailureKind};
use tidemill_model::id::JobId;

use super::owner::Claim;
use super::rolling::{Occasion, PartsState};
use super::staged::written_through;
use crate::engine::snapshot::StateId;
use crate::plan::FileOutput;
use crate::runtime::checkpoint::Restored;

impl FileOutput {
    /// The file or folder that it appears as, or in.
    pub(crate) fn path(&self) -> &Path {
        match self {
            Self::Staged(output) => &output.path,
            Self::Rolling(output) => &output.folder,
        }
    }

    /// Whether it can share its folder.
    pub(crate) fn is_rolling(&self) -> bool {
        matches!(self, Self::Rolling(_))
    }

    /// The same at the place that its path means, which is told once for a whole job: a slash at the end says nothing, and what
    /// replaces a link would leave what that leads to as it is.
    pub(crate) fn placed(mut self) -> Self {
        if let Self::Staged(output) = &mut self {
            output.path = output.path.components().collect();
            if output.overwrite {
                output.path = written_through(&output.path);
            }
        }
        self
    }

    /// Claims it for a job that only this process can run.
    pub(crate) fn claim(&self, job: JobId) -> Option<Claim> {
        match self {
            Self::Staged(output) => output.claim(job),
            Self::Rolling(output) => Claim::new(output, job),
        }
    }

    /// What tells it from a staged output that replaces nothing.
    pub(crate) fn manner(&self) -> Option<String> {
        match self {
            Self::Staged(output) => output.overwrite.then(|| format!("overwrite {}", output.path.display())),
            Self::Rolling(output) => Some(format!("rolling {:?} and {} bytes", output.interval, output.bytes)),
        }
    }

    /// Commits what a sub-task had prepared when it finished.
    pub(crate) fn commit_last(&self, job: JobId, state: &StateId, restored: &Restored) -> Result<(), Failure> {
        let Self::Rolling(output) = self else { return Ok(()) };
        let failure = |kind, message| Failure { kind, vertex: None, operator: None, message };
        let values = restored
            .values(state, &[std::any::type_name::<PartsState>()])
            .map_err(|error| failure(error.kind(), format!("publish {}: {error}", output.folder.display())))?;
        for value in values {
            let parts: PartsState = value.decode().map_err(|error| {
                failure(FailureKind::InvalidInput, format!("publish {}: {error}", output.folder.display()))
            })?;
            for prepared in parts.prepared.into_committed() {
                let published = output.publish(job, &prepared, Occasion::End);
                published.map_err(|error| failure(error.kind(), error.to_string()))?;
            }
        }
        Ok(())
    }
}
