//! The calls to the cluster by which a client takes a running job's savepoint.

use std::time::{Duration, Instant};

use tidemill_model::id::{CheckpointId, JobId};
use tidemill_model::status::SavepointFailures;
use tidemill_proto::{convert, pb};
use tidemill_storage::{RunningJob, UncopiedSavepoint};
use uuid::Uuid;

use super::{ANSWER_TIMEOUT, CallRouting, CoordinatorStub, Error, JobClient, SavepointError};
use crate::clock;

pub(super) struct SavepointCalls<'a> {
    client: &'a JobClient,
    job: JobId,
    /// Names this caller's lease.
    copy: Uuid,
    deadline: Instant,
    failures: SavepointFailures,
}

impl<'a> SavepointCalls<'a> {
    pub(super) fn new(client: &'a JobClient, job: JobId) -> Self {
        let deadline = clock::now() + client.timeout;
        Self { client, job, copy: Uuid::new_v4(), deadline, failures: SavepointFailures::default() }
    }
}

impl RunningJob for SavepointCalls<'_> {
    type Error = SavepointError;

    async fn savepoint(&self, after: CheckpointId) -> Result<Option<UncopiedSavepoint>, SavepointError> {
        let newest = self.client.get_savepoint(self.job).await?;
        let is_newer = newest.checkpoint.as_ref().is_some_and(|from| from.checkpoint > after);
        is_newer.then(|| newest.uncopied()).transpose()
    }

    async fn trigger(&mut self, after: CheckpointId) -> Result<(), SavepointError> {
        let job = self.job;
        let activity = self.client.refuse_unsavable(job).await?.activity;
        let is_late = clock::now() >= self.deadline;
        if let Some(reason) = activity.and_then(|activity| self.failures.verdict(&activity, is_late)) {
            let message = format!("cannot take savepoint of job {job}: {reason}; see `tidemill checkpoints {job}`");
            return Err(Error::Refused(message).into());
        }
        let request = pb::TriggerSavepointRequest { job_id: convert::uuid_bytes(job.0), newer_than: Some(after.0) };
        let call = |mut stub: CoordinatorStub| {
            let request = request.clone();
            async move { stub.trigger_savepoint(request).await }
        };
        self.client.ask(CallRouting::Leader, Some(ANSWER_TIMEOUT), call).await?;
        Ok(())
    }

    /// Never fails, because the copy may succeed without a lease.
    async fn lease(&self, checkpoint: CheckpointId, time: Duration) -> Result<(), SavepointError> {
        let request = pb::KeepSavepointRequest {
            job_id: convert::uuid_bytes(self.job.0),
            checkpoint: checkpoint.0,
            copy_id: convert::uuid_bytes(self.copy),
            keep_ms: u64::try_from(time.as_millis()).unwrap_or(u64::MAX),
        };
        let call = |mut stub: CoordinatorStub| {
            let request = request.clone();
            async move { stub.keep_savepoint(request).await }
        };
        drop(self.client.ask(CallRouting::Leader, Some(ANSWER_TIMEOUT), call).await);
        Ok(())
    }
}
