//! Checks that all subtasks of a sink see the same folder. A machine without its mount has another one at that path.
//!
//! ```text
//! <folder>/<prefix><subtask>-<attempt>    empty; created when the attempt opens
//! ```
//!
//! The leader triggers a checkpoint only when all attempts have opened. At its first barrier, each subtask therefore
//! expects the file of the next subtask, and the last expects the first's. A restarted subtask expects its own file.
//! A reshape may change prefix and subtasks, so afterwards any file of the job is enough.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use tidemill_model::execution::{Failure, FailureKind};
use tidemill_model::id::{AttemptNumber, SubtaskIndex};

use super::durable::create_folder;
use super::staged::{Error, io_error, sync_folder};
use crate::operator_name::OperatorName;
use crate::push::TaskStopped;
use crate::task::{TaskContext, TaskSetup};

/// A check that waits for the subtask's first barrier.
pub(crate) struct SharedFolderCheck {
    folder: PathBuf,
    prefix: String,
}

impl SharedFolderCheck {
    /// Creates this attempt's file. Call it before any other write to the folder.
    ///
    /// `is_inherited` tells after a reshape whether the subtask continues output in this folder.
    pub(crate) fn start(
        folder: &Path,
        prefix: String,
        is_inherited: bool,
        operator: &OperatorName,
        setup: &TaskSetup,
    ) -> Result<Self, Failure> {
        let context = setup.context();
        let check = Self { folder: folder.to_owned(), prefix };
        let failed = |error: Error| context.failure(error.kind(), Some(operator), error.to_string());
        let earlier = check.attempts_of(context.subtask()).map_err(failed)?;
        let job = context.attempt().job.to_string();
        let is_other_folder = match setup.reshaped_at() {
            Some(_) => is_inherited && !check.names().map_err(failed)?.iter().any(|name| name.contains(&job)),
            None => earlier.is_empty() && setup.continues_own_checkpoint(),
        };
        if is_other_folder {
            let message = format!(
                "cannot write to {}: this is not the folder that the job has written to, or its hidden files were \
                 removed; mount the shared file system there, or to accept this folder, create the empty file {}",
                folder.display(),
                check.file(context.subtask(), AttemptNumber(0)).display()
            );
            return Err(context.failure(FailureKind::Io, Some(operator), message).of_machine());
        }
        check.replace_files(context.subtask(), context.attempt_number(), &earlier).map_err(failed)?;
        Ok(check)
    }

    /// Fails unless the next subtask's current attempt has opened this folder.
    pub(crate) fn finish(self, operator: &OperatorName, context: &TaskContext) -> Result<(), TaskStopped> {
        let Some((next, scheduled)) = context.next_subtask() else { return Ok(()) };
        let failed = |kind, message| context.fail(context.failure(kind, Some(operator), message));
        // The direct look-up spares the listing, which NFS may have cached. A later attempt has another number.
        if self.file(next, scheduled).exists() {
            return Ok(());
        }
        let attempts = self.attempts_of(next).map_err(|error| failed(error.kind(), error.to_string()))?;
        if attempts.iter().any(|attempt| *attempt >= scheduled) {
            return Ok(());
        }
        let message = format!(
            "cannot write to {}: subtasks {} and {next} see different folders there; mount the shared file system on \
             the task managers of both",
            self.folder.display(),
            context.subtask()
        );
        Err(failed(FailureKind::Io, message))
    }

    fn file(&self, subtask: SubtaskIndex, attempt: AttemptNumber) -> PathBuf {
        self.folder.join(format!("{}{}-{}", self.prefix, subtask.0, attempt.0))
    }

    fn attempts_of(&self, subtask: SubtaskIndex) -> Result<Vec<AttemptNumber>, Error> {
        let prefix = format!("{}{}-", self.prefix, subtask.0);
        Ok(self
            .names()?
            .iter()
            .filter_map(|name| name.strip_prefix(&prefix)?.parse().ok())
            .map(AttemptNumber)
            .collect())
    }

    fn names(&self) -> Result<Vec<String>, Error> {
        match fs::read_dir(&self.folder) {
            Ok(entries) => Ok(entries.flatten().filter_map(|entry| entry.file_name().into_string().ok()).collect()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            Err(error) => Err(io_error("list", &self.folder)(error)),
        }
    }

    fn replace_files(&self, subtask: SubtaskIndex, own: AttemptNumber, earlier: &[AttemptNumber]) -> Result<(), Error> {
        create_folder(&self.folder).map_err(io_error("create folder", &self.folder))?;
        let path = self.file(subtask, own);
        File::create(&path).map_err(io_error("create", &path))?;
        sync_folder(&self.folder)?;
        // A later attempt's file stays, because this attempt may be stale without knowing it.
        for attempt in earlier.iter().filter(|attempt| **attempt < own) {
            // A leftover file does no harm.
            let _ = fs::remove_file(self.file(subtask, *attempt));
        }
        Ok(())
    }
}
