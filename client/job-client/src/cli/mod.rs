//! The calls that only the `tidemill` command line makes. Most are steps of public methods, which it shows one by one.

mod processes;
mod security;

use std::time::Duration;

use tidemill_model::labels::Labels;
use tidemill_proto::pb;

pub use self::processes::{members_of, processes, unfit_task_managers};
pub use self::security::{JoinTokens, SecurityStatus, UserChange, UserSummary};
pub use crate::from_env::{TOKEN_VARIABLE, is_address};
pub use crate::logins::{load as load_logins, path as logins_path, serves, token_for};
pub use crate::reshape::reshape_failure;
pub use crate::savepoint::WHY_NO_CHECKPOINTS;
use crate::{
    Applied, ClusterStatus, Consistency, Declaration, Error, JobClient, JobError, JobId, JobRecord, JobSummary,
    KeptLog, LogText, Read, Reshape, ReshapeRequest, SavepointError, TakenSavepoint,
};

pub async fn begin_apply(client: &JobClient, declaration: &Declaration, is_dry_run: bool) -> Result<Applied, JobError> {
    client.begin_apply(declaration, is_dry_run).await
}

pub async fn await_start(client: &JobClient, declaration: &Declaration, applied: &mut Applied) -> Result<(), JobError> {
    client.await_start(declaration, applied).await
}

pub async fn await_trial(client: &JobClient, applied: &Applied, delay: Option<Duration>) -> Result<(), JobError> {
    client.await_trial(applied, delay).await
}

pub async fn status_of(client: &JobClient, address: &str) -> Result<ClusterStatus, Error> {
    client.status_of(address).await
}

pub async fn leader_through_follower(client: &JobClient) -> Option<ClusterStatus> {
    client.leader_through_follower().await
}

/// Lists the jobs that have all the `labels`, each with its own.
pub async fn labelled_jobs(
    client: &JobClient,
    only_active: bool,
    labels: Vec<String>,
    consistency: Consistency,
) -> Result<Read<Vec<(JobSummary, Labels)>>, Error> {
    client.select_labelled(pb::ListJobsRequest { only_active, labels, ..Default::default() }, consistency).await
}

/// Lists the jobs that have not ended.
pub async fn active_jobs(client: &JobClient) -> Result<Vec<JobSummary>, Error> {
    let filter = pb::ListJobsRequest { only_active: true, ..Default::default() };
    Ok(client.select_jobs(filter, Consistency::Linearizable).await?.value)
}

pub async fn jobs_named(client: &JobClient, given: &str, consistency: Consistency) -> Result<Vec<JobSummary>, Error> {
    client.jobs_named(given, consistency).await
}

pub async fn read_record(client: &JobClient, job: JobId, consistency: Consistency) -> Result<JobRecord, Error> {
    client.read_record(job, consistency).await
}

pub async fn read_log_end(
    client: &JobClient,
    job: JobId,
    kept: &KeptLog,
    count: usize,
) -> Result<(LogText, u64), Error> {
    client.read_log_end(job, kept, count).await
}

pub async fn read_log_from(client: &JobClient, job: JobId, kept: &KeptLog, from: u64) -> Result<(LogText, u64), Error> {
    client.read_log_from(job, kept, from).await
}

pub async fn reshape_after_moves(
    client: &JobClient,
    job: JobId,
    request: &ReshapeRequest,
    on_wait: impl FnMut(&Reshape),
) -> Result<Reshape, Error> {
    client.reshape_after_moves(job, request, on_wait).await
}

pub async fn take_new_savepoint(
    client: &JobClient,
    job: JobId,
    folder: &str,
) -> Result<TakenSavepoint, SavepointError> {
    client.take_new_savepoint(job, folder).await
}
