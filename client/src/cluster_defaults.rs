//! The job options in the leader's configuration, which a program's own options override.

use std::time::Duration;

use tidemill_dataflow::process::ExecutorRole;
use tidemill_model::job::Program;

use crate::clock;
use crate::job_client::{Error, JobClient};
use crate::submission::on_runtime;

/// Time for which coordinators may be unreachable. Without a leader, the submission checks whether defaults were missed.
const SEARCH_TIME: Duration = Duration::from_secs(1);

/// Time for which coordinators that answer may lack a leader. An election takes several syncs of their disks.
const ELECTION_TIME: Duration = Duration::from_secs(15);

const PAUSE: Duration = Duration::from_millis(50);

/// Gets past the two coordinators that a cluster of five may lack.
const TRIES_MAX: u32 = 3;

pub(crate) fn of_cluster(coordinators: &[String]) -> Vec<String> {
    // The submission reports an unusable login.
    let Ok(client) = JobClient::logged_in(coordinators.to_vec()) else { return Vec::new() };
    let client = client.with_timeout(Duration::ZERO);
    on_runtime("tidemill-client", |runtime| Ok(runtime.block_on(ask(&client)))).unwrap_or_default()
}

/// A proxy or a load balancer leads to one coordinator at a time. So a try that a hanging one has used up is repeated.
async fn ask(client: &JobClient) -> Vec<String> {
    let mut began = clock::now();
    let election_end = began + ELECTION_TIME;
    let mut tries = 1;
    loop {
        match client.leader_status().await {
            Ok(status) => return status.job_defaults,
            Err(Error::NoLeader { .. }) if clock::now() < election_end => tokio::time::sleep(PAUSE).await,
            Err(error) if error.retryable() && clock::now() < began + SEARCH_TIME => tokio::time::sleep(PAUSE).await,
            Err(_) if clock::now() < began + 2 * SEARCH_TIME || tries == TRIES_MAX => return Vec::new(),
            Err(_) => {
                began = clock::now();
                tries += 1;
            }
        }
    }
}

pub(crate) fn of_executor(role: &ExecutorRole) -> Vec<String> {
    let Program::Artifact(program) = &role.spec().program else { return Vec::new() };
    program.cluster_defaults().map(str::to_owned).collect()
}
