//! Creates clients for the cluster that a command selects.

use std::path::Path;
use std::time::Duration;

use super::error::Error;
use super::local_cluster::{Layout, LocalCluster, Programs};
use super::shared_arguments::TargetArguments;
use crate::job_client::JobClient;

/// Timeout of interactive commands. An election takes well under a second.
pub(super) const PATIENCE: Duration = Duration::from_secs(10);

/// Creates a client with the interactive timeout.
pub(super) fn client(coordinators: Vec<String>) -> JobClient {
    JobClient::new(coordinators).with_timeout(PATIENCE)
}

/// Creates a client for the selected cluster, with the default timeout.
pub(super) fn target_client(target: TargetArguments, before_command: Option<Vec<String>>) -> Result<JobClient, Error> {
    let coordinators = match &target.dir {
        Some(dir) => load(dir)?.addresses(),
        None => target.cluster.resolve(before_command)?,
    };
    Ok(JobClient::new(coordinators))
}

/// Loads the layout of the local cluster in `dir`.
pub(super) fn load(dir: &Path) -> Result<Layout, Error> {
    let programs = Programs { coordinator: "".into(), task_manager: "".into() };
    Ok(LocalCluster::open(dir, programs).map(|cluster| cluster.layout().clone())?)
}
