//! Setting the priorities of jobs and the quotas of users.

use tidemill_model::id::JobId;
use tidemill_model::sharing::{Priority, Quota, QuotaChange, QuotaDetails, QuotaUsage};
use tidemill_proto::{convert, pb};

use super::connections::CoordinatorStub;
use super::leader_search::CallRouting;
use super::{ANSWER_TIMEOUT, Error, JobClient};

impl JobClient {
    /// Replaces the priority of an active job. The job, or those that it outranks, may restart in other slots.
    ///
    /// # Errors
    ///
    /// [`Error::Refused`] if the job has ended, or the caller's quota does not allow the priority.
    pub async fn set_priority(&self, job: JobId, priority: Priority) -> Result<(), Error> {
        let call = |mut stub: CoordinatorStub| async move {
            let request = pb::SetPriorityRequest { job_id: convert::uuid_bytes(job.0), priority: priority.to_string() };
            stub.set_priority(request).await
        };
        self.ask(CallRouting::Leader, Some(ANSWER_TIMEOUT), call).await.map(drop)
    }

    /// Changes the limits that `quota` sets, or with `None` removes them all. A `user` of `None` names the default
    /// quota, which applies to all users but administrators. Jobs that exceed a new limit keep their slots.
    ///
    /// # Errors
    ///
    /// [`Error::Refused`] if the cluster is not secured, or the user does not exist.
    pub async fn set_quota(&self, user: Option<&str>, quota: Option<Quota>) -> Result<(), Error> {
        self.send_quota(user, quota.map(QuotaChange::from)).await
    }

    /// Like [`set_quota`](Self::set_quota), and also changes the quota's rights.
    ///
    /// # Errors
    ///
    /// As for `set_quota`.
    pub async fn change_quota(&self, user: Option<&str>, change: QuotaChange) -> Result<(), Error> {
        self.send_quota(user, Some(change)).await
    }

    async fn send_quota(&self, user: Option<&str>, quota: Option<QuotaChange>) -> Result<(), Error> {
        let call = |mut stub: CoordinatorStub| {
            let request = pb::SetQuotaRequest { user: user.map(str::to_owned), quota: quota.map(Into::into) };
            async move { stub.set_quota(request).await }
        };
        self.ask(CallRouting::Leader, Some(ANSWER_TIMEOUT), call).await.map(drop)
    }

    /// Lists the quotas in force and their use: all for an administrator, and else the caller's own. An unsecured
    /// cluster has none.
    ///
    /// # Errors
    ///
    /// When no leader answers.
    pub async fn quotas(&self) -> Result<Vec<QuotaUsage>, Error> {
        Ok(self.quota_details().await?.into_iter().map(|details| details.usage).collect())
    }

    /// Like [`quotas`](Self::quotas), with each quota's rights.
    ///
    /// # Errors
    ///
    /// When no leader answers.
    pub async fn quota_details(&self) -> Result<Vec<QuotaDetails>, Error> {
        let call = |mut stub: CoordinatorStub| async move { stub.list_quotas(pb::Empty {}).await };
        let answer = self.ask(CallRouting::Leader, Some(ANSWER_TIMEOUT), call).await?.into_inner();
        answer.quotas.into_iter().map(|usage| usage.try_into().map_err(|error| self.malformed(&error))).collect()
    }
}
