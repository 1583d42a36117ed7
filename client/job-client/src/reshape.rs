//! Rescaling and upgrading running jobs.

use std::path::Path;

use tidemill_model::config::PARALLELISM_DEFAULT;
use tidemill_model::id::{BlobId, JobId};
use tidemill_model::reshape::{ProgramChange, ReshapeRequest, ReshapeTarget, ScalingPolicy};
use tidemill_model::status::{JobDetails, Reshape, ReshapePhase};
use tidemill_proto::{convert, pb};
use uuid::Uuid;

use super::connections::CoordinatorStub;
use super::error::Error;
use super::leader_search::CallRouting;
use super::request::Source;
use super::{ANSWER_TIMEOUT, JobClient, JobError, Script};
use crate::clock;

/// Creates a request with a new id and the default limits, for [`JobClient::reshape`].
#[must_use]
pub fn reshape_request(target: ReshapeTarget) -> ReshapeRequest {
    ReshapeRequest::new(Uuid::new_v4(), target)
}

impl JobClient {
    /// Changes a running job's default parallelism, and waits until the new subtasks have completed a checkpoint.
    /// The hand-over turns the job's [autoscaler](Self::autoscale) off.
    ///
    /// ```no_run
    /// # async fn example(client: tidemill_job_client::JobClient, job: tidemill_job_client::JobId)
    /// # -> Result<(), tidemill_job_client::Error> {
    /// let rescale = client.rescale(job, 8).await?;
    /// println!("the job paused for {:?}", rescale.pause);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::Refused`] when the change is refused, abandoned or rolled back.
    pub async fn rescale(&self, job: JobId, parallelism: u32) -> Result<Reshape, Error> {
        self.complete(job, ReshapeTarget::Parallelism(parallelism)).await
    }

    /// Lets the leader rescale a job by its load, or with `None` turns that off. A rescale that is under way goes on.
    ///
    /// ```no_run
    /// # async fn example(client: tidemill_job_client::JobClient, job: tidemill_job_client::JobId)
    /// # -> Result<(), tidemill_job_client::Error> {
    /// use tidemill_job_client::ScalingPolicy;
    ///
    /// client.autoscale(job, Some(ScalingPolicy::new(2, 16))).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::Refused`] when the job cannot be rescaled, or the bounds do not fit its key groups.
    pub async fn autoscale(&self, job: JobId, policy: Option<ScalingPolicy>) -> Result<(), Error> {
        let call = |mut stub: CoordinatorStub| async move {
            let request = pb::SetScalingRequest { job_id: convert::uuid_bytes(job.0), policy: policy.map(Into::into) };
            stub.set_scaling(request).await
        };
        self.ask(CallRouting::Leader, Some(ANSWER_TIMEOUT), call).await.map(drop)
    }

    /// Uploads `program`, hands a running job over to it, and waits for its first checkpoint.
    /// The upload replaces `change.executable`.
    ///
    /// ```no_run
    /// # async fn example(client: tidemill_job_client::JobClient, job: tidemill_job_client::JobId)
    /// # -> Result<(), tidemill_job_client::Error> {
    /// use tidemill_job_client::ProgramChange;
    ///
    /// let change = ProgramChange { options: vec!["parallelism.default=4".to_owned()], ..ProgramChange::default() };
    /// client.upgrade(job, "target/release/orders".as_ref(), change).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::File`] when the program cannot be read; otherwise as [`rescale`](Self::rescale).
    pub async fn upgrade(&self, job: JobId, program: &Path, change: ProgramChange) -> Result<Reshape, Error> {
        let executable = Some(self.put_program(program).await?);
        self.complete(job, ReshapeTarget::Program(ProgramChange { executable, ..change })).await
    }

    /// Has the cluster plan a script, and requests the job's upgrade to it. Only the script's options and variables count.
    pub(super) async fn begin_script_upgrade(
        &self,
        job: JobId,
        id: Uuid,
        script: &Script,
    ) -> Result<Reshape, JobError> {
        let Source::Script(text) = &script.source else { unreachable!("a script has a text") };
        let invocation = &script.invocation;
        let mut options = invocation.options.clone();
        options.extend(invocation.parallelism.map(|count| format!("{}={count}", PARALLELISM_DEFAULT.key())));
        let change = ProgramChange { options, variables: invocation.variables.clone(), ..ProgramChange::default() };
        let request = Some(ReshapeRequest::new(id, ReshapeTarget::Program(change)).into());
        let reshape = Some(pb::ReshapeJobRequest { job_id: convert::uuid_bytes(job.0), request });
        let message = pb::UpgradeScriptRequest { reshape, script: text.clone() };
        let call = |mut stub: CoordinatorStub| {
            let message = message.clone();
            async move { stub.upgrade_script(message).await }
        };
        let ask = || async {
            let answer = self.searcher().ask(CallRouting::Leader, None, call).await?.into_inner();
            let answer = match answer.refusal {
                Some(refusal) => refusal.into_refusal().map(Err),
                None => answer.reshape.unwrap_or_default().try_into().map(Ok),
            };
            answer.map_err(|error| self.malformed(&error))
        };
        self.until_planned(&script.source, ask).await
    }

    /// Uploads a program, and returns the value for [`ProgramChange::executable`].
    ///
    /// # Errors
    ///
    /// As [`put_blob_file`](Self::put_blob_file).
    pub async fn put_program(&self, program: &Path) -> Result<(BlobId, String), Error> {
        let name = program.file_name().unwrap_or_default().to_string_lossy().into_owned();
        Ok((self.put_blob_file(program).await?, name))
    }

    /// Requests a change to a running job, and returns its record once the request is committed. A repeated request
    /// returns the same record. If the leader is moving the job, the call first waits for at most `request.timeout`.
    ///
    /// ```no_run
    /// # async fn example(client: tidemill_job_client::JobClient, job: tidemill_job_client::JobId)
    /// # -> Result<(), tidemill_job_client::Error> {
    /// use tidemill_job_client::{ReshapePhase, ReshapeTarget, reshape_request};
    ///
    /// let begun = client.reshape(job, &reshape_request(ReshapeTarget::PreviousProgram)).await?;
    /// let ended = client.wait_for_reshape(job, begun.number, |now| println!("{}", now.phase.name())).await?;
    /// assert_eq!(ended.phase, ReshapePhase::Completed, "{:?}", ended.reason);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::Refused`] when the change cannot work, or another client's change is under way.
    pub async fn reshape(&self, job: JobId, request: &ReshapeRequest) -> Result<Reshape, Error> {
        self.reshape_after_moves(job, request, |_| {}).await
    }

    /// Works as [`reshape`](Self::reshape), and calls `on_wait` with each change that delays the request.
    pub(crate) async fn reshape_after_moves(
        &self,
        job: JobId,
        request: &ReshapeRequest,
        mut on_wait: impl FnMut(&Reshape),
    ) -> Result<Reshape, Error> {
        let message =
            pb::ReshapeJobRequest { job_id: convert::uuid_bytes(job.0), request: Some(request.clone().into()) };
        let call = |mut stub: CoordinatorStub| {
            let message = message.clone();
            async move { stub.reshape_job(message).await }
        };
        let began = clock::now();
        let mut awaited = 0;
        loop {
            let refusal = match self.ask(CallRouting::Leader, Some(ANSWER_TIMEOUT), call).await {
                Ok(answer) => return answer.into_inner().try_into().map_err(|error| self.malformed(&error)),
                Err(refusal @ Error::Refused(_)) => refusal,
                Err(error) => return Err(error),
            };
            // An ended move counts too, since it may have ended after the refusal.
            let last = self.get_job(job).await.ok().and_then(|mut details| details.reshapes.pop());
            let Some(last) = last.filter(|last| last.request.is_none() && last.number > awaited) else {
                return Err(refusal);
            };
            awaited = last.number;
            if !last.phase.has_ended() {
                on_wait(&last);
                let left = request.timeout.saturating_sub(clock::now() - began);
                tokio::time::timeout(left, self.wait_for_reshape(job, awaited, |_| {}))
                    .await
                    .map_err(|_| refusal)??;
            }
        }
    }

    /// Follows a reshape across leader changes, and returns its ended record, whatever the outcome.
    /// Calls `on_change` for each update, including the last. A short phase may pass unseen.
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`] when the job's history has no reshape of this number.
    pub async fn wait_for_reshape(
        &self,
        job: JobId,
        number: u32,
        mut on_change: impl FnMut(&Reshape),
    ) -> Result<Reshape, Error> {
        let mut last = None;
        let has_ended = |details: &JobDetails| {
            let current = details.reshapes.iter().find(|reshape| reshape.number == number);
            current.filter(|current| last.as_ref() != Some(*current)).into_iter().for_each(&mut on_change);
            last = current.cloned();
            current.is_none_or(|current| current.phase.has_ended())
        };
        self.watch_job_until(job, has_ended).await?;
        last.ok_or_else(|| {
            Error::NotFound(format!("cannot find reshape {number} of job {job}; `tidemill status` lists the newest"))
        })
    }

    /// Abandons a reshape, or rolls it back if the successor is starting. Has no effect once the reshape has ended.
    /// [`wait_for_reshape`](Self::wait_for_reshape) tells the outcome.
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`] when there is no such job.
    pub async fn cancel_reshape(&self, job: JobId, number: u32) -> Result<(), Error> {
        let call = |mut stub: CoordinatorStub| async move {
            let request = pb::CancelReshapeRequest { job_id: convert::uuid_bytes(job.0), number };
            stub.cancel_reshape(request).await
        };
        self.ask(CallRouting::Leader, Some(ANSWER_TIMEOUT), call).await.map(drop)
    }

    async fn complete(&self, job: JobId, target: ReshapeTarget) -> Result<Reshape, Error> {
        let begun = self.reshape(job, &reshape_request(target)).await?;
        let ended = self.wait_for_reshape(job, begun.number, |_| {}).await?;
        reshape_failure(job, &ended).map_or(Ok(ended), |message| Err(Error::Refused(message)))
    }
}

/// Explains an abandoned or rolled back reshape. Returns `None` for any other.
#[must_use]
pub fn reshape_failure(job: JobId, reshape: &Reshape) -> Option<String> {
    let outcomes = [(ReshapePhase::Abandoned, "abandoned"), (ReshapePhase::RolledBack, "rolled back")];
    let (_, outcome) = outcomes.into_iter().find(|(phase, _)| *phase == reshape.phase)?;
    let reason = reshape.reason.as_deref().unwrap_or("see the leader's log");
    Some(format!(
        "cannot {} job {job} {}: the change was {outcome}: {reason}",
        reshape.kind.name(),
        reshape.description
    ))
}
