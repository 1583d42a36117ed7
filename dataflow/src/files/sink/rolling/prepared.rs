//! Publishes prepared parts, and verifies that the local folder is the one they were written to.
//!
//! A missing hidden file normally means that the part was published, even if a consumer has since moved it. The file is
//! also missing where the folder is not shared or not mounted. A running job marks its folder to distinguish the two
//! cases:
//!
//! ```text
//! <folder>/.folder.tidemill-<job>-<output>    contains the subtask and attempt that created the mark
//! ```

use std::fs::{self, File};
use std::io::{self, Write};
use std::iter;
use std::path::PathBuf;

use rustix::fs::RenameFlags;
use rustix::io::Errno;
use serde::{Deserialize, Serialize};
use tidemill_failpoint::FailPoint;
use tidemill_model::id::JobId;

use super::{RollingOutput, io_error};
use crate::files::sink::durable::{rename, sync_file, sync_folder};
use crate::files::sink::staged::Error;
use crate::id::OutputIndex;
use crate::support::any_path;

/// A complete, hidden part that any executor can publish.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PreparedPart {
    /// Stored because a job restored from a savepoint may write to another folder.
    #[serde(with = "any_path")]
    pub(super) folder: PathBuf,
    pub(super) hidden: String,
    pub(super) name: String,
    /// Content of the folder's mark.
    #[serde(default)]
    pub(super) mark: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PublishPhase {
    /// While the job runs: on checkpoint completion or on restore.
    Running,
    /// During finalization, which may be repeated.
    End,
}

impl PreparedPart {
    /// Returns the part's published path, assuming that its name is free.
    pub(super) fn place(&self) -> PathBuf {
        self.folder.join(&self.name)
    }

    /// Returns the output that wrote the part, or `None` if another job did.
    fn output_of(&self, job: JobId) -> Option<OutputIndex> {
        let (_, rest) = self.hidden.split_once(&format!(".tidemill-{job}-"))?;
        rest.split_once('-')?.0.parse().ok().map(OutputIndex)
    }
}

impl RollingOutput {
    /// Publishes prepared parts, appending a number if a name is taken. Skips parts that are already published, so any
    /// executor may repeat the call.
    pub(crate) fn publish(&self, job: JobId, parts: &[PreparedPart], occasion: PublishPhase) -> Result<(), Error> {
        FailPoint::SinkCommitPre.hit();
        parts.iter().try_for_each(|part| self.publish_part(job, part, occasion))?;
        let synced = match parts.first().map(|part| (&part.folder, sync_folder(&part.folder))) {
            // The whole folder was moved or removed.
            Some((_, Err(error))) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Some((folder, synced)) => synced.map_err(io_error("sync", folder)),
            None => Ok(()),
        };
        FailPoint::SinkCommitPost.hit();
        synced
    }

    fn publish_part(&self, job: JobId, part: &PreparedPart, occasion: PublishPhase) -> Result<(), Error> {
        let hidden = part.folder.join(&part.hidden);
        let further = (1u64..).map(|number| part.folder.join(format!("{}-{number}", part.name)));
        for path in iter::once(part.place()).chain(further) {
            match rename(&hidden, &path, RenameFlags::NOREPLACE) {
                Ok(()) => break,
                Err(Errno::EXIST) => {}
                Err(Errno::NOENT) => return self.check_published(job, part, occasion),
                Err(error) => return Err(io_error("publish", &path)(error.into())),
            }
        }
        Ok(())
    }

    /// Checks a part whose hidden file is missing. The part counts as published if this is its folder.
    fn check_published(&self, job: JobId, part: &PreparedPart, occasion: PublishPhase) -> Result<(), Error> {
        let path = part.place();
        let is_here = fs::symlink_metadata(&path).is_ok();
        // An upgrade may have given the sink another folder or number.
        let writer = part.output_of(job).map(|output| Self { output, folder: part.folder.clone(), ..self.clone() });
        let published = match writer.map(|writer| writer.read_mark(job)).transpose()? {
            // The savepoint's job published the part and removed its mark when it ended.
            None => true,
            Some(Some(mark)) => mark == part.mark,
            // Finalization removes the mark last. Either it is being repeated, or the folder was never here.
            Some(None) => occasion == PublishPhase::End && is_here,
        };
        if !published {
            return Err(Error::OtherFolder { path });
        }
        if !is_here {
            tracing::warn!(path = %path.display(), "a committed part file was moved or deleted");
        }
        Ok(())
    }

    /// Returns the name of the mark, which distinguishes a job's folder from other folders at the same path.
    pub(crate) fn mark_name(&self, job: JobId) -> String {
        format!(".folder.tidemill-{job}-{}", self.output.0)
    }

    /// Reads the folder's mark, creating it with the content `attempt` if absent. The folder sync for the first part
    /// makes the mark's name durable.
    pub(super) fn mark(&self, job: JobId, attempt: &str) -> Result<String, Error> {
        if let Some(mark) = self.read_mark(job)? {
            return Ok(mark);
        }
        let path = self.folder.join(self.mark_name(job));
        let new = self.folder.join(format!("{}-{attempt}", self.mark_name(job)));
        let mut file = File::create(&new).map_err(io_error("create", &new))?;
        file.write_all(attempt.as_bytes()).and_then(|()| sync_file(&file, &new)).map_err(io_error("write", &new))?;
        match rename(&new, &path, RenameFlags::NOREPLACE) {
            Ok(()) => Ok(attempt.to_owned()),
            // Another subtask was faster.
            Err(Errno::EXIST) => {
                fs::remove_file(&new).map_err(io_error("remove", &new))?;
                fs::read_to_string(&path).map_err(io_error("read", &path))
            }
            Err(error) => Err(io_error("create", &path)(error.into())),
        }
    }

    fn read_mark(&self, job: JobId) -> Result<Option<String>, Error> {
        let path = self.folder.join(self.mark_name(job));
        match fs::read_to_string(&path) {
            Ok(mark) => Ok(Some(mark)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(io_error("read", &path)(error)),
        }
    }
}
