//! Taking savepoints, and suspending or draining jobs.

use std::collections::BTreeMap;
use std::time::Duration;

use tidemill_model::checkpoint::{RestoreFrom, StateHandle};
use tidemill_model::id::{CheckpointId, JobId};
use tidemill_model::job::{HistoryEntry, JobStatus, StopMode, withdrawn_stop_text};
use tidemill_model::job_graph::JobGraph;
use tidemill_model::savepoint::Savepoint;
use tidemill_model::status::CheckpointOverview;
use tidemill_model::time::Timestamp;
use tidemill_proto::{convert, pb};
use tidemill_storage::{
    CheckpointStorage, JobStorage, SavepointTarget, TakenSavepoint, TakingError, UncopiedSavepoint,
};

use super::savepoint_calls::SavepointCalls;
use super::{ANSWER_TIMEOUT, CallRouting, Consistency, CoordinatorStub, Error, JobClient, JobDetails};
use crate::clock;

/// Age up to which a job's newest savepoint answers a repeated call. A later call means a new savepoint.
const REPETITION: Duration = Duration::from_secs(600);

/// Explanation for a job without checkpoints. Lists both possible causes, because the actual cause is not recorded.
pub const WHY_NO_CHECKPOINTS: &str =
    "the job has no execution.checkpointing.interval, or runs in batch mode without execution.runtime-mode=streaming";

/// A completed checkpoint from which a savepoint can be created.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JobSavepoint {
    /// The job.
    pub job: JobId,
    /// Job name.
    pub name: String,
    /// Job graph.
    pub graph: JobGraph,
    /// Checkpoint storage location; `None` if checkpointing is disabled.
    pub directory: Option<String>,
    /// The checkpoint; `None` if no matching checkpoint has completed.
    pub checkpoint: Option<RestoreFrom>,
    /// Completion time of the checkpoint.
    pub completed: Timestamp,
    /// Checkpoint at which the job was suspended; `None` if not suspended.
    pub suspended_at: Option<CheckpointId>,
}

/// Failure to take a savepoint or stop a job.
#[derive(Debug, thiserror::Error)]
pub enum SavepointError {
    /// A request to the cluster failed.
    #[error(transparent)]
    Client(#[from] Error),
    /// Files could not be read or written.
    #[error("cannot take savepoint of job {job}: {source}")]
    Storage {
        /// The job.
        job: JobId,
        /// Underlying error.
        source: Box<tidemill_storage::Error>,
    },
    /// The job takes no checkpoints.
    #[error(
        "cannot take savepoint of job {job}: {WHY_NO_CHECKPOINTS}; `tidemill stop --drain` and `tidemill cancel` end \
         it without one"
    )]
    NoCheckpoints {
        /// The job.
        job: JobId,
    },
    /// The job is still waiting for its initial slots.
    #[error("cannot take savepoint of job {job} before it starts: {reason}; to end it, run `tidemill cancel {job}`")]
    NotStarted {
        /// The job.
        job: JobId,
        /// Reason for waiting, with a suggested remedy.
        reason: String,
    },
    /// The job ended before a savepoint completed.
    #[error("cannot take savepoint of job {job}: the job ended first ({status}); `tidemill status {job}` says why")]
    Ended {
        /// The job.
        job: JobId,
        /// Terminal job status.
        status: String,
    },
    /// The job stopped at its savepoint, but some of its output is only there.
    #[error(
        "job {job} stopped at the savepoint {path}, but failed: {reason}; the savepoint holds the uncommitted output, \
         and `tidemill run -s {path} PROGRAM` writes it"
    )]
    Unpublished {
        /// The job.
        job: JobId,
        /// The complete savepoint.
        path: String,
        /// The failure.
        reason: String,
    },
}

impl JobClient {
    /// Returns the job's newest checkpoint that was triggered as a savepoint.
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`] when there is no such job.
    pub async fn get_savepoint(&self, job: JobId) -> Result<JobSavepoint, Error> {
        self.read_savepoint(job, None).await
    }

    /// Returns a retained checkpoint in the same form as a savepoint.
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`] when there is no such job, [`Error::Refused`] when it does not retain that checkpoint.
    pub async fn get_retained_checkpoint(&self, job: JobId, checkpoint: CheckpointId) -> Result<JobSavepoint, Error> {
        self.read_savepoint(job, Some(checkpoint)).await
    }

    async fn read_savepoint(&self, job: JobId, checkpoint: Option<CheckpointId>) -> Result<JobSavepoint, Error> {
        let checkpoint = checkpoint.map(|checkpoint| checkpoint.0);
        let request = pb::ReadSavepointRequest { job_id: convert::uuid_bytes(job.0), checkpoint };
        let audience = Consistency::Linearizable.audience();
        let call = |mut stub: CoordinatorStub| {
            let request = request.clone();
            async move { stub.get_savepoint(request).await }
        };
        let details = self.ask(audience, Some(ANSWER_TIMEOUT), call).await?.into_inner();
        JobSavepoint::try_from(details).map_err(|error| self.malformed(&error))
    }

    /// Triggers a savepoint and copies it to `folder` while the job keeps running. The copy is self-contained. Another
    /// job can start from it, even with a different parallelism.
    ///
    /// The folder identifies the request. For ten minutes, a repeated call returns the savepoint that is there, unless
    /// the job has taken another. Otherwise a folder with a savepoint is refused.
    ///
    /// ```no_run
    /// # async fn example(client: tidemill_job_client::JobClient, job: tidemill_job_client::JobId)
    /// # -> Result<(), Box<dyn std::error::Error>> {
    /// client.take_savepoint(job, "/backup/monday").await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// The job takes no checkpoints, has no slots yet or ends first, or the folder cannot be written. Three checkpoints
    /// fail, or one fails and the client's time limit has passed.
    pub async fn take_savepoint(&self, job: JobId, folder: &str) -> Result<TakenSavepoint, SavepointError> {
        let newest = self.get_savepoint(job).await?.checkpoint.map(|newest| newest.checkpoint);
        let found = async { savepoint_folder(folder).ok()?.read_savepoint().await.ok() };
        let is_repeated = |found: &Savepoint| {
            found.job == job && Some(found.checkpoint) == newest && clock::wall().since(found.completed) < REPETITION
        };
        match found.await.filter(is_repeated) {
            Some(savepoint) => Ok(TakenSavepoint { savepoint, path: folder.to_owned() }),
            None => self.take_new_savepoint(job, folder).await,
        }
    }

    /// Works as [`take_savepoint`](Self::take_savepoint), but refuses every folder that has a savepoint.
    pub(crate) async fn take_new_savepoint(&self, job: JobId, folder: &str) -> Result<TakenSavepoint, SavepointError> {
        let mut calls = SavepointCalls::new(self, job);
        self.refuse_unsavable(job).await?;
        let before = self.get_savepoint(job).await?;
        let target = before.empty_folder(folder).await?;
        let after = before.checkpoint.map_or(CheckpointId(0), |before| before.checkpoint);
        target.take(&mut calls, after).await.map_err(|error| taking_error(job, error))
    }

    /// Requests a stop that preserves the job's progress. Returns when the request is committed. The stop happens
    /// asynchronously, at the latest after the job recovers from a failure.
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`] when there is no such job. [`Error::Refused`] when the job is already ending, or when
    /// suspending a job without checkpoints.
    pub async fn stop_job(&self, job: JobId, how: StopMode) -> Result<(), Error> {
        let mode = match how {
            StopMode::Suspend => pb::stop_job_request::Mode::Suspend,
            StopMode::Drain => pb::stop_job_request::Mode::Drain,
        };
        let request = pb::StopJobRequest { job_id: convert::uuid_bytes(job.0), mode: mode.into() };
        let call = |mut stub: CoordinatorStub| {
            let request = request.clone();
            async move { stub.stop_job(request).await }
        };
        self.ask(CallRouting::Leader, Some(ANSWER_TIMEOUT), call).await?;
        Ok(())
    }

    /// Stops a job at a savepoint, committing sink output up to that point. Copies the savepoint to `folder`. With
    /// `None`, the job's checkpoint folder becomes the savepoint and nothing is copied.
    ///
    /// # Errors
    ///
    /// The job takes no checkpoints, has no slots yet or ends otherwise, or the savepoint cannot be written. After
    /// three failed savepoints, the stop is withdrawn and the job runs on. An already suspended job is not an error, so
    /// the call can be retried.
    pub async fn suspend_job(&self, job: JobId, folder: Option<&str>) -> Result<TakenSavepoint, SavepointError> {
        // The order matters: the job may become suspended between the two checks.
        if let Err(error) = self.refuse_unsavable(job).await
            && self.get_savepoint(job).await?.suspended_at.is_none()
        {
            return Err(error);
        }
        self.refuse_missing_mount(job, folder.is_none()).await?;
        let before = self.get_savepoint(job).await?;
        let is_of_stop = |found: &Savepoint| found.job == job && Some(found.checkpoint) == before.suspended_at;
        let target = match folder {
            Some(folder) => Some(before.open_target(folder, is_of_stop).await?),
            None => None,
        };
        let earlier = last_withdrawal(&self.get_job(job).await?).map(|entry| entry.at);
        if before.suspended_at.is_none() {
            self.stop_job(job, StopMode::Suspend).await?;
        }
        let withdrawn =
            |details: &JobDetails| last_withdrawal(details).filter(|entry| Some(entry.at) > earlier)?.cause.clone();
        let details = self.watch_job_until(job, |it| it.status.is_terminal() || withdrawn(it).is_some()).await?;
        if let Some(cause) = withdrawn(&details).filter(|_| !details.status.is_terminal()) {
            return Err(Error::Refused(withdrawn_stop_text(job, &cause)).into());
        }
        let status = details.status;
        let record = |path: String| async move { self.record_stop(job, &path).await };
        self.get_savepoint(job).await?.of_suspended(&status, target.as_ref(), record).await
    }

    /// Ends a job as if its sources had no more input, and waits for its terminal status.
    ///
    /// # Errors
    ///
    /// The job has no slots yet, or is already ending for another reason.
    pub async fn drain_job(&self, job: JobId) -> Result<JobStatus, SavepointError> {
        not_started(&self.get_job(job).await?)?;
        self.stop_job(job, StopMode::Drain).await?;
        Ok(self.watch_job(job, |_| ()).await?.status)
    }

    /// Fails if a running job's savepoint needs files that this machine does not see. After the stop, that is too late.
    async fn refuse_missing_mount(&self, job: JobId, stays_in_place: bool) -> Result<(), SavepointError> {
        let details = self.get_job(job).await?;
        let Some(directory) = self.get_savepoint(job).await?.directory.filter(|_| !details.status.is_terminal()) else {
            return Ok(());
        };
        let Some(latest) = details.latest_checkpoint else { return refuse_absent(job, &directory, &directory) };
        // A tiny state has no files: the leader holds it.
        let retained = self.get_retained_checkpoint(job, latest).await.ok().and_then(|retained| retained.checkpoint);
        let is_inline = retained.is_some_and(|retained| {
            retained.states.values().flat_map(|state| &state.0).all(|handle| matches!(handle, StateHandle::Inline(_)))
        });
        if is_inline && !stays_in_place {
            Ok(())
        } else {
            refuse_absent(job, &format!("{directory}/{job}"), &directory)
        }
    }

    /// Fails if the job cannot take a savepoint in its current state. Otherwise returns its checkpoints.
    pub(super) async fn refuse_unsavable(&self, job: JobId) -> Result<CheckpointOverview, SavepointError> {
        let details = self.get_job(job).await?;
        if details.status.is_terminal() {
            return Err(SavepointError::Ended { job, status: details.status.name().to_owned() });
        }
        not_started(&details)?;
        details.checkpoints.ok_or(SavepointError::NoCheckpoints { job })
    }
}

fn last_withdrawal(details: &JobDetails) -> Option<&HistoryEntry> {
    details.history.iter().rfind(|entry| entry.withdrawn_stop().is_some())
}

fn refuse_absent(job: JobId, path: &str, checkpoints: &str) -> Result<(), SavepointError> {
    if !CheckpointStorage::is_absent_folder(path) {
        return Ok(());
    }
    let machine = "this machine".to_owned();
    let error = tidemill_storage::Error::OtherFolder { file: path.to_owned(), machine, folder: checkpoints.to_owned() };
    Err(storage_error(job, error))
}

pub(super) fn storage_error(job: JobId, error: tidemill_storage::Error) -> SavepointError {
    SavepointError::Storage { job, source: Box::new(error) }
}

fn taking_error(job: JobId, error: TakingError<impl Into<SavepointError>>) -> SavepointError {
    match error {
        TakingError::Storage(error) => storage_error(job, error),
        TakingError::Call(error) => error.into(),
    }
}

/// Fails if the job is waiting for its initial slots. Such a job has no state and may wait indefinitely.
fn not_started(details: &JobDetails) -> Result<(), SavepointError> {
    match &details.waiting_reason {
        Some(reason) if details.status == JobStatus::Created => {
            Err(SavepointError::NotStarted { job: details.id, reason: reason.clone() })
        }
        Some(_) | None => Ok(()),
    }
}

impl JobSavepoint {
    /// Opens a folder that can take a savepoint of this job.
    #[doc(hidden)]
    pub async fn empty_folder(&self, folder: &str) -> Result<SavepointTarget, SavepointError> {
        self.open_target(folder, |_| false).await
    }

    async fn open_target(
        &self,
        folder: &str,
        is_wanted: impl Fn(&Savepoint) -> bool,
    ) -> Result<SavepointTarget, SavepointError> {
        let opened = SavepointTarget::open(folder, self.directory.as_deref().unwrap_or_default(), is_wanted).await;
        opened.map_err(|error| storage_error(self.job, error))
    }

    /// Makes the checkpoint at which a job has stopped a savepoint, as [`UncopiedSavepoint::finish_stop`] says.
    #[doc(hidden)]
    pub async fn of_suspended<Recorded: Future<Output = Result<bool, Error>>>(
        &self,
        status: &JobStatus,
        target: Option<&SavepointTarget>,
        record: impl FnOnce(String) -> Recorded,
    ) -> Result<TakenSavepoint, SavepointError> {
        let job = self.job;
        if self.suspended_at.is_none() {
            return Err(SavepointError::Ended { job, status: status.name().to_owned() });
        }
        let saved =
            self.uncopied()?.finish_stop(status, target, record).await.map_err(|error| taking_error(job, error))?;
        let JobStatus::Failed(cause) = status else { return Ok(saved) };
        Err(SavepointError::Unpublished { job, path: saved.path, reason: cause.message.clone() })
    }

    /// Turns the job's checkpoint folder into a savepoint, without copying.
    #[doc(hidden)]
    pub async fn stay(&self) -> Result<TakenSavepoint, SavepointError> {
        self.uncopied()?.stay().await.map_err(|error| storage_error(self.job, error))
    }

    /// Opens the job's folder in the checkpoint storage.
    pub(super) fn storage(&self) -> Result<JobStorage, SavepointError> {
        let job = self.job;
        let Some(directory) = &self.directory else { return Err(SavepointError::NoCheckpoints { job }) };
        let storage = CheckpointStorage::open(directory).map_err(|error| storage_error(job, error))?;
        Ok(storage.job(job).on_machine(Some("this machine".to_owned())))
    }

    pub(super) fn uncopied(&self) -> Result<UncopiedSavepoint, SavepointError> {
        let nothing = RestoreFrom { checkpoint: CheckpointId(0), states: BTreeMap::new() };
        let RestoreFrom { checkpoint, states } = self.checkpoint.as_ref().unwrap_or(&nothing);
        let savepoint = Savepoint::describe((self.job, &self.name, &self.graph), (*checkpoint, self.completed), states);
        Ok(UncopiedSavepoint::new(savepoint, self.storage()?, self.directory.as_deref().unwrap_or_default()))
    }
}

impl TryFrom<pb::SavepointDetails> for JobSavepoint {
    type Error = convert::Error;

    fn try_from(details: pb::SavepointDetails) -> Result<Self, convert::Error> {
        let graph = details.graph.ok_or(convert::Error::Missing { field: "SavepointDetails.graph" })?;
        Ok(Self {
            job: convert::job_id(&details.job_id, "SavepointDetails.job_id")?,
            name: details.name,
            graph: graph.try_into()?,
            directory: Some(details.directory).filter(|directory| !directory.is_empty()),
            checkpoint: details.checkpoint.map(TryInto::try_into).transpose()?,
            completed: Timestamp(details.completed_ms),
            suspended_at: details.suspended_at.map(CheckpointId),
        })
    }
}

/// Opens the folder of a savepoint.
///
/// # Errors
///
/// The URL is invalid or unsupported by this build.
pub fn savepoint_folder(url: &str) -> Result<JobStorage, tidemill_storage::Error> {
    Ok(CheckpointStorage::open_savepoint(url)?.folder())
}
