//! Copies a running job's savepoint while holding a lease on its files.

use std::time::Duration;

use tidemill_model::id::{CheckpointId, JobId};
use tidemill_proto::{convert, pb};
use tidemill_storage::CheckpointStorage;
use uuid::Uuid;

use super::{
    ANSWER_TIMEOUT, CallRouting, CoordinatorStub, Error, JobClient, JobSavepoint, SavepointError, TakenSavepoint,
};

/// Lease duration. Allows for a paused client or a search for a new leader.
const KEEP: Duration = Duration::from_secs(60);

/// Lease renewal interval.
const REPEAT: Duration = Duration::from_secs(3);

impl JobClient {
    /// Copies a savepoint to `folder`. The job may take more savepoints or end during the copy.
    pub(super) async fn copy_savepoint(
        &self,
        mut taken: JobSavepoint,
        target: &CheckpointStorage,
        folder: &str,
    ) -> Result<TakenSavepoint, SavepointError> {
        let job = taken.job;
        let copy = Uuid::new_v4();
        let checkpoint = loop {
            let checkpoint = taken.checkpoint.as_ref().map(|from| from.checkpoint).unwrap_or_default();
            // Coordinators of earlier releases do not support the lease, but the copy may still succeed.
            let _ = self.keep_savepoint(job, checkpoint, copy, KEEP).await;
            // Another client may have triggered a newer savepoint before the lease took effect.
            let newest = self.get_savepoint(job).await?;
            match &newest.checkpoint {
                Some(newer) if newer.checkpoint != checkpoint => taken = newest,
                Some(_) | None => break checkpoint,
            }
        };
        let keep = async {
            loop {
                tokio::time::sleep(REPEAT).await;
                // The next renewal may succeed.
                let _ = self.keep_savepoint(job, checkpoint, copy, KEEP).await;
            }
        };
        let copied = tokio::select! {
            copied = taken.copy_to(target, folder) => copied,
            () = keep => unreachable!("it is repeated for ever"),
        };
        // Releasing is best effort: the lease expires after a minute anyway.
        let done = self.keep_savepoint(job, checkpoint, copy, Duration::ZERO);
        let _ = tokio::time::timeout(ANSWER_TIMEOUT, done).await;
        copied
    }

    async fn keep_savepoint(
        &self,
        job: JobId,
        checkpoint: CheckpointId,
        copy: Uuid,
        time: Duration,
    ) -> Result<(), Error> {
        let request = pb::KeepSavepointRequest {
            job_id: convert::uuid_bytes(job.0),
            checkpoint: checkpoint.0,
            copy_id: convert::uuid_bytes(copy),
            keep_ms: u64::try_from(time.as_millis()).unwrap_or(u64::MAX),
        };
        let call = |mut stub: CoordinatorStub| {
            let request = request.clone();
            async move { stub.keep_savepoint(request).await }
        };
        self.ask(CallRouting::Leader, Some(ANSWER_TIMEOUT), call).await.map(drop)
    }
}
