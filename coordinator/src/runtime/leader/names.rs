//! The leader's proposals of steps toward a declaration, and of changes to a job's record.

use tidemill_model::id::JobId;

use super::handle::{Error, LeaderHandle};
use crate::engine::replicated::{CommandBody, RecordCommand, Response};

impl LeaderHandle {
    /// Proposes a step toward a declaration. The inner error says why it had no effect; a new decision may still succeed.
    #[expect(clippy::wildcard_enum_match_arm, reason = "all other responses are refusals")]
    pub async fn take_step(&self, step: CommandBody) -> Result<Result<(), String>, Error> {
        Ok(match self.propose(step).await?.response {
            Response::Done | Response::Submitted { created: true } => Ok(()),
            Response::Rejected(reason) => Err(reason),
            Response::Conflict => Err("the name's job has changed meanwhile; try again".to_owned()),
            Response::BlobMissing(blob) => Err(format!("the cluster has no program {blob}; upload it again")),
            response => Err(response.to_string()),
        })
    }

    /// `action` completes "cannot ...".
    pub async fn change_record(&self, action: &str, job: JobId, command: RecordCommand) -> Result<(), Error> {
        self.context.job(job).1.ok_or(Error::UnknownJob(job))?;
        self.change(action, CommandBody::Record { job, command }).await
    }

    /// Records the savepoint that a stopped job's state has become. Returns whether its own folder may be deleted.
    pub async fn record_stop(&self, job: JobId, path: String) -> Result<bool, Error> {
        let body = CommandBody::Record { job, command: RecordCommand::StoppedAt(path) };
        Ok(!matches!(self.propose(body).await?.response, Response::Rejected(_)))
    }
}
