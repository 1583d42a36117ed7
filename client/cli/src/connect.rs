//! Creates clients for the cluster that a command selects.

use std::path::Path;
use std::time::Duration;

use super::error::Error;
use super::local_cluster::{Layout, LocalCluster, Programs};
use super::shared_arguments::ClusterOrDirArguments;
use tidemill_job_client::JobClient;

/// Timeout of interactive commands. It outlasts the replacement of a frozen leader.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// Creates a client with the interactive timeout.
pub(super) fn client(coordinators: Vec<String>) -> Result<JobClient, Error> {
    Ok(patient_client(coordinators)?.with_timeout(CALL_TIMEOUT))
}

/// Creates a client with the default timeout. It uses the login to these coordinators, if there is one.
pub(super) fn patient_client(coordinators: Vec<String>) -> Result<JobClient, Error> {
    Ok(JobClient::logged_in(coordinators)?)
}

/// Creates a client for the selected cluster, with the default timeout.
pub(super) fn target_client(
    target: ClusterOrDirArguments,
    before_command: Option<Vec<String>>,
) -> Result<JobClient, Error> {
    let coordinators = match &target.dir {
        Some(dir) => load(dir)?.addresses(),
        None => target.cluster.resolve(before_command)?,
    };
    patient_client(coordinators)
}

/// Loads the layout of the local cluster in `dir`.
pub(super) fn load(dir: &Path) -> Result<Layout, Error> {
    let programs = Programs { coordinator: "".into(), task_manager: "".into() };
    Ok(LocalCluster::open(dir, programs).map(|cluster| cluster.layout().clone())?)
}
