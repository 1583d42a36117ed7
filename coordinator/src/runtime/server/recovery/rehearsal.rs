//! Rehearses a restore beside the running cluster: reads each job's newest checkpoint, and then cuts all ties to storage.

use std::collections::BTreeMap;

use tidemill_model::execution::{Failure, FailureKind};
use tidemill_model::facts::{FailureCause, NOT_RESUMED};
use tidemill_model::id::JobId;
use tidemill_model::mutant::{self, Mutant};
use tidemill_storage::{CheckpointStorage, Error};

use crate::engine::replicated::{ClusterState, JobCheckpointState, JobState, Operations};

/// Verifies the checkpoints from which jobs would resume, and adds each result to the job's fate. Returns the number of
/// jobs whose checkpoint cannot be read.
pub(crate) async fn verify_checkpoints(state: &ClusterState, fates: &mut BTreeMap<JobId, String>) -> usize {
    let mut failures = 0;
    for job in state.jobs.values().filter(|job| job.goes_on().is_some() && job.checkpoints.latest().is_some()) {
        let result = verify(job).await.unwrap_or_else(|error| {
            failures += 1;
            format!("CANNOT BE RESTORED: {error}")
        });
        let fate = fates.entry(job.spec.id).or_default();
        *fate = format!("{fate}; {result}");
    }
    failures
}

/// Describes what a real restore would lose; `None` if nothing.
pub(crate) fn shortcoming(lost_jobs: usize, loses_secrets: bool) -> Option<String> {
    if lost_jobs > 0 {
        return Some(format!(
            "a real restore would not resume {lost_jobs} of the jobs; see the report above, and if they have ended \
             since the backup, rehearse a newer one"
        ));
    }
    loses_secrets.then(|| "a real restore would lose all secrets; copy cluster.key into the directory first".to_owned())
}

async fn verify(job: &JobState) -> Result<String, Error> {
    let directory = job.spec.settings.checkpointing.as_ref().map(|settings| settings.directory.as_str());
    let folder = CheckpointStorage::open_savepoint(directory.unwrap_or_default())?.job(job.spec.id);
    let newest = job.checkpoints.completed.values().next_back();
    let mut is_whole = true;
    for handle in newest.iter().flat_map(|newest| newest.states.values()).flat_map(|state| &state.0) {
        match folder.check(handle).await {
            // The running cluster deletes a checkpoint once it has the next.
            Err(Error::Missing { .. })
                if !is_whole || Some(folder.find_checkpoints(0).await?.highest) > job.checkpoints.latest() =>
            {
                is_whole = false
            }
            checked => checked?,
        }
    }
    Ok(if is_whole {
        "the state to resume from has the right checksums"
    } else {
        "a newer checkpoint replaced it while it was being verified"
    }
    .to_owned())
}

/// Ends all jobs and operations, and forgets their files, so that the cluster never writes to their storage or output.
pub(crate) fn detach(state: &mut ClusterState) {
    if mutant::active(Mutant::RehearsalRunsJobs) {
        return;
    }
    let active: Vec<JobId> =
        state.jobs.values().filter(|job| !job.status.is_terminal()).map(|job| job.spec.id).collect();
    for job in active {
        let message = format!("{NOT_RESUMED}, because this cluster is a rehearsal");
        state.abandon(job, Failure::new(FailureKind::Io, message).with_cause(&FailureCause::NotResumed));
    }
    for job in state.jobs.values_mut() {
        job.checkpoints = JobCheckpointState::default();
        job.spec.settings.checkpointing = None;
        job.suspended_at = None;
    }
    state.operations = Operations::default();
    state.upkeep.predecessors.clear();
}
