//! A handle to one job of a cluster.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures::{StreamExt, TryStreamExt};
use tidemill_model::job_request::RequestedJob;
use tidemill_model::sharing::Priority;

use super::reshape::reshape_failure;
use super::watch::changes;
use super::{
    Consistency, Error, JobClient, JobDetails, JobError, JobId, JobOutput, JobStatus, JobWatch, Reshape,
    ReshapeRequest, ReshapeTarget, Script, StopMode, TIMEOUT_MAX, TakenSavepoint, Uuid, reshape_request,
};
use crate::recovery_hints;

/// A job on a cluster. Its calls outlast changes of the leader. Dropping the handle leaves the job running.
///
/// ```no_run
/// # async fn example(job: tidemill_job_client::Job) -> Result<(), tidemill_job_client::JobError> {
/// job.until_running().await?;
/// let savepoint = job.stop("/mnt/savepoints/orders-1").await?;
/// println!("stopped at {}", savepoint.path);
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct Job {
    client: JobClient,
    answer: RequestedJob,
    /// The time limit of each call.
    timeout: Duration,
    /// Whether a submission has returned the handle, so that the job is known to have existed.
    is_submitted: bool,
    /// The request of a change whose outcome no call has returned yet.
    open_change: Arc<Mutex<Option<ReshapeRequest>>>,
}

impl JobClient {
    /// Returns a handle to an existing job, without asking the cluster.
    #[must_use]
    pub fn job(&self, id: JobId) -> Job {
        let answer = RequestedJob { job: id, is_new: false, forgotten_as: None, warnings: Vec::new() };
        Job { is_submitted: false, ..Job::requested(self.clone(), answer) }
    }

    /// Finds the active job of this name, or else the newest ended one. Returns `None` if no job has the name. The
    /// caller's own jobs hide those of other users.
    ///
    /// # Errors
    ///
    /// [`JobError::Conflict`] if several active jobs have the name.
    pub async fn find_job(&self, name: &str) -> Result<Option<Job>, JobError> {
        let mut named = self.jobs_named(name, Consistency::Linearizable).await?;
        named.retain(|job| job.name == name);
        let active = named.iter().filter(|job| !job.status.is_terminal()).count();
        if active > 1 {
            return Err(JobError::Conflict(format!(
                "cannot find job {name:?}: {active} active jobs have that name; use an id"
            )));
        }
        let chosen = named.iter().max_by_key(|job| (!job.status.is_terminal(), job.submitted));
        Ok(chosen.map(|job| self.job(job.id)))
    }
}

impl Job {
    pub(super) fn requested(client: JobClient, answer: RequestedJob) -> Self {
        Self { client, answer, timeout: TIMEOUT_MAX, is_submitted: true, open_change: Arc::default() }
    }

    /// Returns the job's id.
    #[must_use]
    pub fn id(&self) -> JobId {
        self.answer.job
    }

    /// Returns whether the call that returned this handle has created the job.
    #[must_use]
    pub fn is_new(&self) -> bool {
        self.answer.is_new
    }

    /// Returns what the submission has warned of, such as an option without effect.
    #[must_use]
    pub fn warnings(&self) -> &[String] {
        &self.answer.warnings
    }

    /// Limits the time of each call but [`watch`](Self::watch). Otherwise a call waits as long as the job takes.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout: timeout.min(TIMEOUT_MAX), ..self }
    }

    /// Returns the job's status, attempts, figures and checkpoints.
    ///
    /// # Errors
    ///
    /// The cluster is unreachable, or does not know the job.
    pub async fn details(&self) -> Result<JobDetails, JobError> {
        self.within("read", async { Ok(self.client.get_job(self.id()).await?) }).await
    }

    /// Streams the job's changes until it ends. The stream fails after 10 minutes without any coordinator.
    ///
    /// ```no_run
    /// # async fn example(job: tidemill_job_client::Job) -> Result<(), tidemill_job_client::JobError> {
    /// let mut changes = job.watch();
    /// while let Some(details) = changes.next().await.transpose()? {
    ///     println!("{}: {} records", details.status, details.records_in);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn watch(&self) -> JobWatch {
        let job = self.clone();
        JobWatch(changes(self.client.clone(), self.id()).map_err(move |error| job.explain(error.into())).boxed())
    }

    /// Waits until every subtask has restored its state and runs, or until the job has finished.
    ///
    /// # Errors
    ///
    /// [`JobError::Failed`] or [`JobError::Canceled`] if the job ends that way first.
    pub async fn until_running(&self) -> Result<JobDetails, JobError> {
        let runs = |it: &JobDetails| it.status.is_terminal() || (it.status == JobStatus::Running && it.has_started());
        let start = async { unless_broken_off(self.client.watch_job_until(self.id(), runs).await?) };
        self.within("await the start of", start).await
    }

    /// Waits for the job's end, and returns its result.
    ///
    /// # Errors
    ///
    /// [`JobError::Failed`] or [`JobError::Canceled`] unless the job finishes.
    pub async fn wait(&self) -> Result<JobOutput, JobError> {
        self.within("await the end of", self.output()).await
    }

    /// Cancels the job, unless it has ended. Waits for its end, and returns the final status.
    ///
    /// # Errors
    ///
    /// The cluster is unreachable, or refuses the caller.
    pub async fn cancel(&self) -> Result<JobStatus, JobError> {
        let cancel = async {
            self.unless_ending(self.client.cancel_job(self.id()).await).await?;
            Ok(self.client.watch_job(self.id(), |_| ()).await?.status)
        };
        self.within("cancel", cancel).await
    }

    /// Ends the sources, so that all windows and timers fire, and returns the job's result.
    ///
    /// # Errors
    ///
    /// As [`wait`](Self::wait).
    pub async fn drain(&self) -> Result<JobOutput, JobError> {
        let drain = async {
            self.unless_ending(self.client.stop_job(self.id(), StopMode::Drain).await).await?;
            self.output().await
        };
        self.within("drain", drain).await
    }

    /// Writes a savepoint to `folder` while the job runs on. See [`JobClient::take_savepoint`].
    ///
    /// # Errors
    ///
    /// The job takes no checkpoints or they fail, or the folder cannot be written.
    pub async fn savepoint(&self, folder: &str) -> Result<TakenSavepoint, JobError> {
        self.within("take a savepoint of", async { Ok(self.client.take_savepoint(self.id(), folder).await?) }).await
    }

    /// Stops the job at a savepoint, which this process writes to `folder`: an absolute path or a URL.
    ///
    /// # Errors
    ///
    /// The job takes no checkpoints or ends otherwise, or the folder cannot be written.
    pub async fn stop(&self, folder: &str) -> Result<TakenSavepoint, JobError> {
        self.within("stop", async { Ok(self.client.suspend_job(self.id(), Some(folder)).await?) }).await
    }

    /// Replaces the job's priority.
    ///
    /// # Errors
    ///
    /// The job has ended, or the caller's quota does not allow the priority.
    pub async fn set_priority(&self, priority: Priority) -> Result<(), JobError> {
        self.within("set the priority of", async { Ok(self.client.set_priority(self.id(), priority).await?) }).await
    }

    /// Changes the running job's default parallelism, and waits for the new subtasks' first checkpoint.
    ///
    /// # Errors
    ///
    /// As [`change`](Self::change).
    pub async fn rescale(&self, parallelism: u32) -> Result<Reshape, JobError> {
        self.change(ReshapeTarget::Parallelism(parallelism)).await
    }

    /// Rescales or upgrades the running job, and waits for the outcome. [`JobClient::put_program`] uploads a program.
    ///
    /// After a time limit or a dropped call, the same call on this handle or a clone waits for the same change,
    /// unless another has followed it.
    ///
    /// # Errors
    ///
    /// [`JobError::Busy`] during another change. [`JobError::Unchanged`] if the change is abandoned or rolled back.
    pub async fn change(&self, target: ReshapeTarget) -> Result<Reshape, JobError> {
        let job = self.id();
        let open_change = || self.open_change.lock().unwrap_or_else(PoisonError::into_inner);
        let open = open_change().clone().filter(|open| open.target == target);
        let change = async {
            let request = match open {
                Some(open) if !self.is_superseded(&open).await? => open,
                Some(_) | None => reshape_request(target),
            };
            *open_change() = Some(request.clone());
            let begun = match self.client.reshape(job, &request).await {
                Err(Error::Refused(message)) if self.is_changing().await? => return Err(JobError::Busy(message)),
                begun => begun?,
            };
            self.outcome_of(&begun).await
        };
        let outcome = self.within("change", change).await;
        if !outcome.as_ref().is_err_and(JobError::retryable) {
            *open_change() = None;
        }
        outcome
    }

    /// Upgrades the running SQL job to an edited script, and waits for the outcome. The job retains the options that the
    /// script does not set.
    ///
    /// # Errors
    ///
    /// [`JobError::Unplanned`] with the script's error. [`JobError::Unchanged`] if the upgrade is abandoned or rolled back.
    pub async fn upgrade_script(&self, script: Script) -> Result<Reshape, JobError> {
        let invocation = &script.invocation;
        if invocation.key.is_some() || invocation.name.is_some() || script.id.is_some() || !invocation.labels.is_empty()
        {
            let reason = "an upgrade changes no key, id, name or label; leave them out";
            return Err(Error::Refused(format!("cannot upgrade job {}: {reason}", self.id())).into());
        }
        let upgrade = async {
            let begun = self.client.begin_script_upgrade(self.id(), Uuid::new_v4(), &script).await?;
            self.outcome_of(&begun).await
        };
        self.within("upgrade", upgrade).await
    }

    async fn outcome_of(&self, begun: &Reshape) -> Result<Reshape, JobError> {
        let ended = self.client.wait_for_reshape(self.id(), begun.number, |_| {}).await?;
        match reshape_failure(self.id(), &ended) {
            Some(message) => Err(JobError::Unchanged { change: Box::new(ended), message }),
            None => Ok(ended),
        }
    }

    async fn is_superseded(&self, request: &ReshapeRequest) -> Result<bool, Error> {
        let reshapes = self.client.get_job(self.id()).await?.reshapes;
        Ok(reshapes.iter().rev().skip(1).any(|earlier| earlier.request == Some(request.id)))
    }

    async fn is_changing(&self) -> Result<bool, Error> {
        Ok(self.client.get_job(self.id()).await?.reshapes.last().is_some_and(|last| !last.phase.has_ended()))
    }

    /// Forgives the refusal of a request to end the job, if the job ends anyway.
    async fn unless_ending(&self, answer: Result<(), Error>) -> Result<(), Error> {
        let Err(refusal @ Error::Refused(_)) = answer else { return answer };
        let status = self.client.get_job(self.id()).await?.status;
        let goes_on = matches!(status, JobStatus::Created | JobStatus::Running | JobStatus::Restarting);
        if goes_on { Err(refusal) } else { Ok(()) }
    }

    async fn output(&self) -> Result<JobOutput, JobError> {
        let end = unless_broken_off(self.client.watch_job(self.id(), |_| ()).await?)?;
        let JobStatus::Finished(result) = end.status else { unreachable!("a watch ends with a terminal status") };
        Ok(JobOutput::download(&self.client, end.name, result).await?)
    }

    /// Applies the time limit. `verb` completes "cannot ... job".
    async fn within<T>(&self, verb: &str, work: impl Future<Output = Result<T, JobError>>) -> Result<T, JobError> {
        let job = self.id();
        let late = |_| JobError::TimedOut { action: format!("{verb} job {job}"), limit: self.timeout };
        tokio::time::timeout(self.timeout, Box::pin(work)).await.map_err(late)?.map_err(|error| self.explain(error))
    }

    /// Names the reason why the cluster does not know a job that it has accepted.
    fn explain(&self, error: JobError) -> JobError {
        let is_forgotten = self.is_submitted && matches!(error, JobError::Client(Error::NotFound(_)));
        if is_forgotten {
            JobError::Forgotten { job: self.id(), status: self.answer.forgotten_as.clone() }
        } else {
            error
        }
    }
}

fn unless_broken_off(details: JobDetails) -> Result<JobDetails, JobError> {
    let job = details.id;
    if let JobStatus::Failed(failure) = &details.status {
        let failure = recovery_hints::told(failure.clone(), recovery_hints::on_cluster(&details));
        return Err(JobError::Failed { job, failure: Box::new(failure) });
    }
    if details.status == JobStatus::Canceled { Err(JobError::Canceled { job }) } else { Ok(details) }
}
