//! Listing and deleting uploaded programs.

use tidemill_model::id::BlobId;
use tidemill_model::status::StoredPrograms;
use tidemill_proto::pb;

use super::connections::CoordinatorStub;
use super::leader_search::CallRouting;
use super::{ANSWER_TIMEOUT, Error, JobClient};

impl JobClient {
    /// Lists the programs that the cluster stores, with their budget.
    ///
    /// # Errors
    ///
    /// When no leader answers.
    pub async fn programs(&self) -> Result<StoredPrograms, Error> {
        let call = |mut stub: CoordinatorStub| async move { stub.list_programs(pb::Empty {}).await };
        let answer = self.ask(CallRouting::Leader, Some(ANSWER_TIMEOUT), call).await?.into_inner();
        answer.try_into().map_err(|error| self.malformed(&error))
    }

    /// Deletes a program from all coordinators, if they store it. Its next submission uploads it again.
    ///
    /// # Errors
    ///
    /// [`Error::Refused`] while an active job needs the program.
    pub async fn delete_program(&self, program: BlobId) -> Result<(), Error> {
        let call = |mut stub: CoordinatorStub| async move { stub.delete_program(pb::BlobId::from(program)).await };
        self.ask(CallRouting::Leader, Some(ANSWER_TIMEOUT), call).await.map(drop)
    }
}
