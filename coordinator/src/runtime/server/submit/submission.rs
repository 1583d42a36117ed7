//! Checks a submission before the leader proposes it.

use std::collections::BTreeSet;

use tidemill_model::facts::Facts;
use tidemill_model::id::{BlobId, NodeId};
use tidemill_model::job::JobSpec;
use tidemill_model::job_request::KEY_BYTES_MAX;
use tidemill_model::text_limits::check_names;
use tidemill_proto::{convert, pb};
use tidemill_startup::Platform;
use tonic::Status;

use super::folder_claim::{Claimant, FolderClaim};
use super::key_records::KeyRecord;
use super::name_markers::{NameMarker, directory};
use crate::engine::replicated::{CommandBody, IdempotencyKey, JobState};
use crate::runtime::codec;
use crate::runtime::leader::{AcceptedJob, LeaderHandle};
use crate::runtime::replicated_log::ReplicatedLog;
use crate::runtime::server::membership::installations::platform;
use crate::runtime::server::membership::processes::program_platform;
use crate::runtime::server::node::{Node, Replica};
use crate::runtime::server::refusal;
use crate::runtime::server::security::CallerContext;

/// Maximum size of a job spec, which becomes one log entry and is sent with each deployment.
pub(crate) const SPEC_BYTES_MAX: usize = 1 << 20;

pub(crate) async fn submit(
    node: &Node,
    replica: &Replica,
    handle: &LeaderHandle,
    spec: Option<pb::JobSpec>,
    facts: Facts,
) -> Result<AcceptedJob, Status> {
    let spec = checked_spec(node, replica, spec).await?;
    let folder = new_folder(replica, &spec);
    claim(folder.as_ref()).await?;
    let outcome = handle.submit_with(spec, None, facts).await.map_err(|error| node.refused_by_leader(&error));
    release_unused(folder, outcome).await
}

/// Returns `None` for a job without checkpoints, and for a retry, which must succeed like the first submission.
fn new_folder(replica: &Replica, spec: &JobSpec) -> Option<FolderClaim> {
    let directory = spec.settings.checkpointing.as_ref()?.directory.clone();
    let is_known = replica.log.state().read(|state| state.jobs.contains_key(&spec.id));
    (!is_known).then(|| FolderClaim { replica: replica.clone(), directory, job: spec.id })
}

/// Returns a follower if it can use the folder and this leader cannot.
async fn claim(folder: Option<&FolderClaim>) -> Result<Option<NodeId>, Status> {
    let Some(folder) = folder else { return Ok(None) };
    let able =
        folder.claim().await.map_err(|reason| refusal::user(format!("cannot submit job {}: {reason}", folder.job)))?;
    Ok(if let Claimant::Follower(follower) = able { Some(follower) } else { None })
}

/// Removes the folder of a submission that has certainly created no job.
async fn release_unused<T>(folder: Option<FolderClaim>, outcome: Result<T, Status>) -> Result<T, Status> {
    let is_refusal = |status| convert::error_detail(status).is_some_and(|detail| detail.kind() == pb::ErrorKind::User);
    let is_certain = outcome.as_ref().err().is_none_or(is_refusal);
    if let Some(folder) = folder.filter(|_| is_certain)
        && !folder.replica.log.state().read(|state| state.jobs.contains_key(&folder.job))
    {
        folder.release().await;
    }
    outcome
}

pub(crate) async fn checked_spec(node: &Node, replica: &Replica, spec: Option<pb::JobSpec>) -> Result<JobSpec, Status> {
    let spec = JobSpec::try_from(spec.ok_or(convert::Error::Missing { field: "SubmitJobRequest.spec" })?)?;
    let refuse = |reason: String| refusal::user(format!("cannot submit job {}: {reason}", spec.id));
    let size = codec::encode(&spec).len();
    if size > SPEC_BYTES_MAX {
        return Err(refuse(format!(
            "its graph, arguments and environment have {size} bytes, at most {SPEC_BYTES_MAX} are allowed; pass large \
             values by file"
        )));
    }
    // A retry must succeed like the first submission.
    if replica.log.state().read(|state| state.jobs.contains_key(&spec.id)) {
        return Ok(spec);
    }
    check_names(&spec).map_err(refuse)?;
    if let Some(artifact) = spec.artifact()
        && let Some(reason) = platform_mismatch(node, artifact).await
    {
        return Err(refuse(reason));
    }
    Ok(spec)
}

/// Explains why no task manager can run a program. `None`: one may, or none is connected.
pub(crate) async fn platform_mismatch(node: &Node, artifact: BlobId) -> Option<String> {
    let machines: BTreeSet<Platform> = node.installations.list().into_iter().map(|(_, it)| platform(it)).collect();
    machines.first()?;
    let program = program_platform(node, artifact).await?;
    let names: Vec<String> = machines.iter().map(Platform::to_string).collect();
    machines.iter().all(|machine| !machine.runs(&program)).then(|| {
        format!(
            "the program is built for {program}, but the task managers have {}; build it on a system like theirs",
            names.join(" or ")
        )
    })
}

pub(crate) async fn submit_keyed(
    node: &Node,
    replica: &Replica,
    handle: &LeaderHandle,
    call: &CallerContext,
    request: pb::SubmitKeyedJobRequest,
    facts: Facts,
) -> Result<pb::SubmitKeyedJobResponse, Status> {
    let key =
        IdempotencyKey { name: request.key, digest: convert::digest(&request.digest, "SubmitKeyedJobRequest.digest")? };
    if key.name.trim().is_empty() || key.name.len() > KEY_BYTES_MAX {
        return Err(refusal::user(format!("cannot submit job: its key must have 1 to {KEY_BYTES_MAX} bytes")));
    }
    let caller = handle.origin().map(|origin| origin.caller.as_str());
    let mut warnings = Vec::new();
    let known = || {
        let found = replica.log.state().read(|state| state.find_key(&key, caller).map(Option::<&_>::cloned));
        found.map_err(|reason| refusal::user(format!("cannot submit job: {reason}")))
    };
    if known()?.is_none() {
        if request.spec.is_none() {
            return Err(convert::status(pb::ErrorKind::NotFound, format!("no job has the key {:?}", key.name), None));
        }
        let spec = checked_spec(node, replica, request.spec).await?;
        if let Some(reason) = replica.log.state().read(|state| state.repeated_output(&spec, &key, caller)) {
            return Err(refusal::user(format!(
                "cannot submit job: {reason}; deploy a new version with `tidemill apply`, or to accept that, run the job \
                 without a key"
            )));
        }
        warnings.extend(replica.log.state().read(|state| state.namesake_warning(&spec, caller)));
        let folder = new_folder(replica, &spec);
        if let Some(follower) = claim(folder.as_ref()).await? {
            // Only a coordinator that can use the folder knows whether the key is recorded there.
            drop(replica.log.transfer_leadership_to(Some(follower)).await);
            return Err(node.not_leading());
        }
        let directory = spec.settings.checkpointing.as_ref().map(|settings| settings.directory.clone());
        let (owner, is_shared) =
            replica.log.state().read(|state| (state.key_owner(caller), state.job_keys.find(&key) != Ok(None)));
        let cluster = replica.cluster;
        let record = directory.as_ref().map(|directory| KeyRecord { directory, key: &key.name, owner, cluster });
        // A concurrent repetition may have started the job meanwhile.
        if let Some(record) = &record
            && let Err(reason) = record.claim(spec.id, is_shared).await
            && known()?.is_none()
        {
            return release_unused(folder, Err(refusal::user(format!("cannot submit job: {reason}")))).await;
        }
        let outcome = handle.submit_with(spec, Some(key.clone()), facts).await;
        release_unused(folder, outcome.map_err(|error| node.refused_by_leader(&error))).await?;
        if let (Some(record), Some(known)) = (record, known()?)
            && let Err(reason) = record.confirm(known.job).await
        {
            tracing::warn!(job_id = %known.job, "cannot confirm the record of the job's key: {reason}");
        }
    }
    let known = known()?.ok_or_else(|| refusal::internal("cannot find the key of a submitted job".to_owned()))?;
    let earlier = replica.log.state().read(|state| state.jobs.get(&known.job).map(JobState::repetition_warning));
    if earlier.is_some() && !node.may_control(call, known.job) {
        return Err(refusal::user("cannot submit job: the key belongs to another user's job; choose another"));
    }
    warnings.extend(earlier.flatten());
    Ok(pb::SubmitKeyedJobResponse { job_id: convert::uuid_bytes(known.job.0), ended: known.ended, warnings })
}

/// Takes a step that starts a name's next job, and records a declared one in the name's marker. The caller has the name's turn.
/// The inner error says why the step had no effect.
pub(crate) async fn start_declared(
    node: &Node,
    replica: &Replica,
    handle: &LeaderHandle,
    step: CommandBody,
) -> Result<Result<(), String>, Status> {
    let (CommandBody::Declared { entry, .. }, CommandBody::SubmitJob { spec }) = (&step, step.unwrapped()) else {
        return Err(refusal::internal(format!("cannot start a job with the command {}", step.name())));
    };
    let owner = entry.owner.as_deref();
    let found = entry.found.as_ref().map(|found| found.job);
    let announce = async {
        let mut marker = NameMarker::read(replica, spec, owner, found).await?;
        marker.check(entry.reset())?;
        if entry.declares {
            marker.claim(spec.id).await?;
        }
        Ok(marker)
    };
    let mut marker = match announce.await {
        Ok(marker) => marker,
        Err(reason) => return Ok(Err(reason)),
    };

    let folder = new_folder(replica, spec);
    if let Some(follower) = claim(folder.as_ref()).await? {
        drop(replica.log.transfer_leadership_to(Some(follower)).await);
        return Err(node.not_leading());
    }
    let outcome = handle.take_step(step.clone()).await.map_err(|error| node.refused_by_leader(&error));
    let outcome = release_unused(folder, outcome).await?;
    if outcome.is_err() || !entry.declares {
        return Ok(outcome);
    }

    let confirm = async {
        marker.confirm(spec.id, entry.reset()).await?;
        // A restore looks for a job's successor beside that job's own checkpoints.
        let earlier = replica.log.state().read(|state| Some(state.jobs.get(&found?)?.spec.clone()));
        match earlier.filter(|it| it.settings.checkpointing.is_some() && directory(it) != directory(spec)) {
            Some(earlier) => NameMarker::read(replica, &earlier, owner, found).await?.confirm(spec.id, None).await,
            None => Ok(()),
        }
    };
    if let Err(reason) = confirm.await {
        tracing::warn!(job_id = %spec.id, "cannot confirm the marker of the job's name: {reason}");
    }
    Ok(Ok(()))
}
