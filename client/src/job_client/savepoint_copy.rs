//! The copy of a running job's savepoint: the cluster keeps its files until the copy is done.

use std::time::Duration;

use tidemill_model::id::{CheckpointId, JobId};
use tidemill_proto::{convert, pb};
use tidemill_storage::CheckpointStorage;
use uuid::Uuid;

use super::{ANSWER_TIMEOUT, Audience, Error, JobClient, JobSavepoint, SavepointError, Stub, TakenSavepoint};

/// How long the files stay after the last word of this client: it may be stopped for a while, or look for a new leader.
const KEEP: Duration = Duration::from_secs(60);

/// How often it says that it is still there.
const REPEAT: Duration = Duration::from_secs(3);

impl JobClient {
    /// Copies a savepoint to a folder, which is a savepoint then. Meanwhile the job may take others, and end.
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
            // A coordinator of an earlier release keeps nothing, and copying is worth trying all the same.
            let _ = self.keep_savepoint(job, checkpoint, copy, KEEP).await;
            // Another client may have had another one taken before this one was kept.
            let newest = self.get_savepoint(job).await?;
            match &newest.checkpoint {
                Some(newer) if newer.checkpoint != checkpoint => taken = newest,
                Some(_) | None => break checkpoint,
            }
        };
        let keep = async {
            loop {
                tokio::time::sleep(REPEAT).await;
                // The next word may get through.
                let _ = self.keep_savepoint(job, checkpoint, copy, KEEP).await;
            }
        };
        let copied = tokio::select! {
            copied = taken.copy_to(target, folder) => copied,
            () = keep => unreachable!("it is repeated for ever"),
        };
        // Without this word the files go a minute later, for which nobody has to wait.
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
        let call = |mut stub: Stub| {
            let request = request.clone();
            async move { stub.keep_savepoint(request).await }
        };
        self.ask(Audience::Leader, Some(ANSWER_TIMEOUT), call).await.map(drop)
    }
}
