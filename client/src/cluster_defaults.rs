//! The job options in the leader's configuration, which a program's own options override.

use std::time::Duration;

use tidemill_dataflow::process::ExecutorRole;
use tidemill_model::job::Program;

use crate::job_client::JobClient;
use crate::submission::on_runtime;

/// Carries the defaults in a job's recorded environment, one per line, so that executors build the same graph.
pub(crate) const VARIABLE: &str = "TIDEMILL_CLUSTER_DEFAULTS";

/// Outlasts an election. Without a leader, the submission checks whether defaults were missed.
const CALL_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) fn of_cluster(coordinators: &[String]) -> Vec<String> {
    let client = JobClient::new(coordinators.to_vec()).with_timeout(CALL_TIMEOUT);
    let status = on_runtime("tidemill-client", |runtime| Ok(runtime.block_on(client.leader_status())?));
    status.map(|status| status.job_defaults).unwrap_or_default()
}

pub(crate) fn of_executor(role: &ExecutorRole) -> Vec<String> {
    let Program::Artifact(program) = &role.spec().program else { return Vec::new() };
    program.environment.get(VARIABLE).into_iter().flat_map(|lines| lines.lines()).map(str::to_owned).collect()
}
