//! Ownership and cleanup of the hidden files in a rolling output's folder.

use std::path::{Path, PathBuf};

use tidemill_model::id::JobId;

use super::RollingOutput;
use crate::files::sink::owner::StagingLocation;
use crate::files::sink::staged::Error;

/// Name prefix of a job's lock file.
const OWNER: &str = ".owner.tidemill-";

impl StagingLocation for RollingOutput {
    fn folder(&self) -> &Path {
        &self.folder
    }

    fn owner(&self, job: JobId) -> PathBuf {
        self.folder.join(format!("{OWNER}{job}-{}", self.output.0))
    }

    fn owners(&self) -> Vec<(PathBuf, JobId)> {
        let names = self.names().unwrap_or_default().into_iter();
        let owner = |name: String| {
            let (job, _) = name.strip_prefix(OWNER)?.split_once('-')?;
            Some((self.folder.join(&name), job.parse().ok()?))
        };
        names.filter_map(owner).collect()
    }

    fn remove_hidden(&self, job: JobId) -> Result<(), Error> {
        let of_job = format!(".tidemill-{job}-");
        self.remove(|name| name.starts_with('.') && name.contains(&of_job))
    }
}
