//! A job's labels, the savepoint of its stop, and its name's versions.

use std::collections::BTreeMap;

use tidemill_proto::pb::change_job_record_request::{Change, Label};
use tidemill_proto::{convert, pb};

use super::connections::CoordinatorStub;
use super::leader_search::CallRouting;
use super::{ANSWER_TIMEOUT, Consistency, Error, JobClient, JobId, JobRecord, JobSummary};

impl JobClient {
    /// Returns a job's labels, the savepoint of its stop, and its name's versions.
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`] when there is no such job.
    pub async fn job_record(&self, job: JobId) -> Result<JobRecord, Error> {
        self.read_record(job, Consistency::Linearizable).await
    }

    pub(crate) async fn read_record(&self, job: JobId, consistency: Consistency) -> Result<JobRecord, Error> {
        let request = pb::ReadJobRequest { consistency: consistency.wire(), ..super::read_request(job) };
        let call = |mut stub: CoordinatorStub| {
            let request = request.clone();
            async move { stub.get_job_record(request).await }
        };
        let record = self.ask(consistency.audience(), Some(ANSWER_TIMEOUT), call).await?.into_inner();
        record.try_into().map_err(|error| self.malformed(&error))
    }

    /// Lists the jobs that have all `labels`, each given as `key=value`, or as `key` for any value.
    ///
    /// # Errors
    ///
    /// When no coordinator can answer.
    pub async fn list_labelled(&self, labels: &[&str]) -> Result<Vec<JobSummary>, Error> {
        let labels = labels.iter().map(ToString::to_string).collect();
        let filter = pb::ListJobsRequest { labels, ..Default::default() };
        Ok(self.select_jobs(filter, Consistency::Linearizable).await?.value)
    }

    /// Sets some of a job's labels, and removes those with the `removed` keys.
    ///
    /// # Errors
    ///
    /// [`Error::Refused`] when a label is malformed.
    pub async fn label_job(
        &self,
        job: JobId,
        set: BTreeMap<String, String>,
        removed: Vec<String>,
    ) -> Result<(), Error> {
        self.change_record(job, Change::Label(Label { set, removed })).await
    }

    /// Ends the declaration of an ended job's name. Its checkpoints stay in their folder, and the job leaves the history
    /// like any other.
    ///
    /// # Errors
    ///
    /// [`Error::Refused`] when the job has not ended.
    pub async fn forget_name(&self, job: JobId) -> Result<(), Error> {
        self.change_record(job, Change::Forget(pb::Empty {})).await
    }

    async fn change_record(&self, job: JobId, change: Change) -> Result<(), Error> {
        let request = pb::ChangeJobRecordRequest { job_id: convert::uuid_bytes(job.0), change: Some(change) };
        let call = |mut stub: CoordinatorStub| {
            let request = request.clone();
            async move { stub.change_job_record(request).await }
        };
        self.ask(CallRouting::Leader, Some(ANSWER_TIMEOUT), call).await.map(drop)
    }

    /// Records the savepoint that a stopped job's state has become. Returns whether its own folder may be deleted.
    pub(super) async fn record_stop(&self, job: JobId, path: &str) -> Result<bool, Error> {
        match self.change_record(job, Change::StoppedAt(path.to_owned())).await {
            Ok(()) | Err(Error::NotFound(_)) => Ok(true),
            Err(Error::Refused(_)) => Ok(false),
            Err(error) => Err(error),
        }
    }
}
