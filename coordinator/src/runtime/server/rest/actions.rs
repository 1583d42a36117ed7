//! Routes the calls that change something, and serves Flink's savepoints, stops and cancellations.

use std::collections::BTreeSet;

use serde::Deserialize;
use serde_json::{Value, json};
use tidemill_model::id::JobId;
use tidemill_model::job::JobStatus;
use tidemill_security::access::AccessLevel;
use tidemill_storage::CheckpointStorage;
use tonic::Status;
use uuid::Uuid;

use super::context::{Answer, Context, job_id, not_found, ok, parse, segments, unsupported, with_status};
use super::flink::{jars, rescaling, throwable};
use super::{apply, autoscaler, job_records, priority, quotas, reshapes, submissions};
use crate::engine::replicated::{
    ClusterState, JobState, NewestState, OperationCommand, OperationKind, OperationOutcome,
};
use crate::runtime::replicated_log::ReplicatedLog;
use crate::runtime::server::refusal::user;

/// Flink's tools print this as the path of a drained job's savepoint.
const DRAINED: &str = "none: a drained job has finished, and cannot be resumed";

/// The bodies of Flink's triggers, which spell the same fields differently.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct TriggerRequestBody {
    #[serde(rename = "triggerId")]
    id: Option<String>,
    #[serde(rename = "target-directory", alias = "targetDirectory")]
    directory: Option<String>,
    #[serde(rename = "cancel-job")]
    cancels: Option<bool>,
    drain: Option<bool>,
    #[serde(rename = "savepoint-path")]
    path: Option<String>,
    /// Every savepoint is canonical, and every requested checkpoint is full.
    #[serde(rename = "formatType", alias = "checkpointType")]
    _format: Option<String>,
}

/// Tells whether a call may change something. Flink's dashboard cancels with a GET.
pub(super) fn acts(method: &str, target: &str) -> bool {
    method != "GET" || segments(target).last().is_some_and(|last| last == "yarn-cancel")
}

pub(super) async fn route(context: &Context<'_>, path: &[&str]) -> Answer {
    let owned = |id: &str| {
        let job = job_id(id)?;
        context.node.check_owner(context.call, job).map(|()| job)
    };
    match (context.request.method.as_str(), path) {
        ("PATCH", ["jobs", job]) | ("GET", ["jobs", job, "yarn-cancel"]) => cancel(context, owned(job)?).await,
        ("PATCH", ["jobs", job, "clientHeartbeat"]) => owned(job).map(|_| with_status(202, &json!({}))),
        ("POST", ["jobs", job, call @ ("savepoints" | "stop" | "checkpoints")]) => {
            save(context, owned(job)?, call).await
        }
        ("POST", ["applications", job, "cancel"]) => cancel(context, owned(job)?).await,
        ("DELETE", ["tidemill", "programs", program]) => super::programs::delete(context, program).await,
        ("POST", ["tidemill", "even-out"]) => super::evening::even_out(context).await,
        ("POST", ["tidemill", "quotas", "default"]) => quotas::set(context, None).await,
        ("POST", ["tidemill", "quotas", "users", user]) => quotas::set(context, Some(user)).await,
        ("DELETE", ["tidemill", "quotas", "default"]) => quotas::remove(context, None).await,
        ("DELETE", ["tidemill", "quotas", "users", user]) => quotas::remove(context, Some(user)).await,
        ("POST", ["savepoint-disposal"]) => dispose(context).await,
        ("POST", ["tidemill", "jobs"]) => submissions::submit(context).await,
        ("POST", ["tidemill", "apply"]) => apply::apply(context).await,
        ("POST", ["tidemill", "jobs", job, "resume"]) => job_records::resume(context, owned(job)?).await,
        ("POST", ["tidemill", "jobs", job, "labels"]) => job_records::label(context, owned(job)?).await,
        ("POST", ["tidemill", "jobs", job, "forget"]) => job_records::forget(context, owned(job)?).await,
        ("POST", ["jars", jar, call @ ("run" | "run-application")]) => jars::run(context, jar, call).await,
        ("PUT", ["jars", jar]) => jars::name(context, jar).await,
        ("DELETE", ["jars", jar]) => jars::delete(context, jar).await,
        (_, ["jars", _, "plan"]) => unsupported("cannot show a plan without running its job; use `tidemill info`"),
        (_, ["jobs"]) => {
            unsupported("cannot submit a Java graph: jobs are native programs; use /jars/upload or `tidemill run`")
        }
        ("PATCH", ["jobs", job, "rescaling"]) => rescaling::trigger(context, owned(job)?).await,
        ("PUT", ["jobs", job, "resource-requirements"]) => rescaling::require(context, owned(job)?).await,
        ("POST", ["tidemill", "jobs", job, "rescale"]) => reshapes::rescale(context, owned(job)?).await,
        ("POST", ["tidemill", "jobs", job, "priority"]) => priority::set(context, owned(job)?).await,
        ("POST", ["tidemill", "jobs", job, "autoscale"]) => autoscaler::set(context, owned(job)?).await,
        ("POST", ["tidemill", "jobs", job, "upgrade"]) => reshapes::upgrade(context, owned(job)?).await,
        ("POST", ["tidemill", "jobs", job, "reshapes", number, "cancel"]) => {
            reshapes::cancel(context, owned(job)?, number).await
        }
        (_, ["jobs", _, "coordinators", _]) => unsupported("cannot reach an operator coordinator: Tidemill has none"),
        (_, ["datasets", ..]) => unsupported("cannot delete a data set: Tidemill caches none"),
        (_, ["cluster"]) => unsupported("cannot shut the cluster down through REST; stop its processes"),
        _ => Err(context.no_route()),
    }
}

async fn cancel(context: &Context<'_>, job: JobId) -> Answer {
    if context.list("mode").iter().any(|mode| !mode.eq_ignore_ascii_case("cancel")) {
        return Err(user("cannot end the job: the only mode is cancel; POST to /jobs/JOB/stop for a savepoint"));
    }
    match context.handle.cancel(job).await {
        Ok(_) => Ok(with_status(202, &json!({}))),
        Err(error @ crate::runtime::leader::Error::Refused { .. }) => {
            Ok(with_status(409, &json!({ "errors": [error.to_string()] })))
        }
        Err(error) => Err(context.node.refused_by_leader(&error)),
    }
}

fn trigger(context: &Context<'_>) -> Result<(Uuid, TriggerRequestBody), Status> {
    let is_empty = context.request.body.trim_ascii().is_empty();
    let trigger = if is_empty { TriggerRequestBody::default() } else { context.body()? };
    let id = context.request_id(trigger.id.as_deref())?;
    Ok((id, trigger))
}

async fn save(context: &Context<'_>, job: JobId, call: &str) -> Answer {
    let (id, trigger) = trigger(context)?;
    let directory =
        trigger.directory.filter(|it| !it.is_empty()).or_else(|| context.node.settings().savepoint_dir.clone());
    // The whole id names the folder, because callers choose ids that differ anywhere.
    let folder = directory.map(|directory| {
        format!("{}/savepoint-{}-{}", directory.trim_end_matches('/'), &job.to_string()[26..], id.simple())
    });
    let kind = match (call, folder) {
        ("checkpoints", _) => OperationKind::Checkpoint(job),
        ("stop", _) if trigger.drain == Some(true) => OperationKind::Drain(job),
        (call, folder) if call == "stop" || trigger.cancels == Some(true) => OperationKind::Suspend(job, folder),
        (_, Some(folder)) => OperationKind::Savepoint(job, folder),
        (_, None) => {
            let remedy = "give target-directory, or set execution.checkpointing.savepoint-dir on the coordinators";
            return Err(user(format!("cannot take savepoint of job {job}: no folder is named; {remedy}")));
        }
    };
    if context.replica.log.state().read(|state| state.operations.get(id).is_none()) {
        check(context, job, &kind)?;
    }
    begin(context, id, kind, 202).await
}

/// Refuses at once what would only fail later.
fn check(context: &Context<'_>, job: JobId, kind: &OperationKind) -> Result<(), Status> {
    let (status, has_checkpoints, is_suspended) = context
        .read(job, |it| (it.status.clone(), it.spec.settings.checkpointing.is_some(), it.suspended_at.is_some()))?;
    let repeats_stop = is_suspended && matches!(kind, OperationKind::Suspend(..));
    if !repeats_stop && !matches!(status, JobStatus::Running | JobStatus::Restarting) {
        return Err(user(format!("cannot take savepoint of job {job}: its status is {status}")));
    }
    if !has_checkpoints && *kind != OperationKind::Drain(job) {
        return Err(user(format!(
            "cannot take savepoint of job {job}: checkpoints are disabled; run it with execution.checkpointing.interval"
        )));
    }
    let (OperationKind::Savepoint(_, folder) | OperationKind::Suspend(_, Some(folder))) = kind else { return Ok(()) };
    CheckpointStorage::check_url(folder).map_err(|error| user(error.to_string()))?;
    let own = std::path::absolute(&context.node.settings().dir).unwrap_or_default();
    if CheckpointStorage::is_within(folder, &own.to_string_lossy()) {
        return Err(user(format!(
            "cannot write a savepoint to {folder}: the folder is inside coordinator.dir; name another folder"
        )));
    }
    let directories: BTreeSet<String> = context.replica.log.state().read(|state| {
        state
            .jobs
            .values()
            .filter_map(|job| Some(job.spec.settings.checkpointing.as_ref()?.directory.clone()))
            .collect()
    });
    let refused = directories.iter().try_for_each(|it| CheckpointStorage::refuse_among_checkpoints(folder, it));
    refused.map_err(|error| user(error.to_string()))
}

async fn dispose(context: &Context<'_>) -> Answer {
    if !AccessLevel::Admin.admits(&context.call.caller) {
        return Err(context
            .node
            .forbid(context.call, "deleting a savepoint needs the role admin; ask an administrator"));
    }
    let (id, trigger) = trigger(context)?;
    let path =
        trigger.path.ok_or_else(|| user("cannot delete a savepoint: no folder is named; give savepoint-path"))?;
    let path = path.trim_end_matches('/').trim_end_matches("/_metadata");
    let needed: Vec<_> = context
        .replica
        .log
        .state()
        .read(|state| state.jobs.values().flat_map(|job| needed_folders(state, job)).collect());
    let overlaps = |folder| CheckpointStorage::is_within(path, folder) || CheckpointStorage::is_within(folder, path);
    if let Some((job, _)) = needed.iter().find(|(_, folder)| overlaps(folder)) {
        return Err(user(format!("cannot delete {path}: job {job} needs these files to recover")));
    }
    begin(context, id, OperationKind::Dispose(path.to_owned()), 200).await
}

/// Lists the folders from which a job would recover, or its declared name would go on.
fn needed_folders(state: &ClusterState, job: &JobState) -> Vec<(JobId, String)> {
    if job.status.is_terminal() && state.holds_name(job) {
        let (NewestState::Own(path) | NewestState::Inherited(Some(path))) = state.newest_state(job) else {
            return Vec::new();
        };
        return vec![(job.spec.id, path)];
    }
    let (id, settings) = (job.spec.id, &job.spec.settings);
    let own = settings.checkpointing.iter().map(move |it| format!("{}/{id}", it.directory));
    let start = settings.savepoint.iter().filter(|_| job.checkpoints.latest().is_none()).map(|it| it.path.clone());
    own.chain(start).filter(|_| !job.status.is_terminal()).map(move |folder| (id, folder)).collect()
}

async fn begin(context: &Context<'_>, id: Uuid, kind: OperationKind, status: u32) -> Answer {
    let begun = context.handle.change_operation("begin the operation", OperationCommand::Begin { id, kind }).await;
    begun.map_err(|error| context.node.refused_by_leader(&error))?;
    Ok(with_status(status, &json!({ "request-id": id.simple().to_string() })))
}

/// Answers a poll for an operation on `job`, or for a disposal.
pub(super) fn poll(context: &Context<'_>, job: Option<JobId>, id: &str) -> Answer {
    let id: Uuid = parse("a trigger id of 32 hexadecimal digits", id)?;
    let operation = context.replica.log.state().read(|state| state.operations.get(id).cloned());
    let unknown = || {
        not_found(format!("cannot find operation {}: the cluster retains only the last 256 operations", id.simple()))
    };
    let operation = operation.filter(|operation| operation.kind.job() == job).ok_or_else(unknown)?;
    let Some(outcome) = operation.outcome else {
        return ok(json!({ "status": { "id": "IN_PROGRESS" }, "operation": Value::Null }));
    };
    let result = match (outcome, operation.kind) {
        (OperationOutcome::Checkpoint(id), _) => json!({ "checkpointId": id.0 }),
        (OperationOutcome::Savepoint(_, folder), _) => json!({ "location": folder }),
        (OperationOutcome::Done, OperationKind::Drain(_)) => json!({ "location": DRAINED }),
        (OperationOutcome::Done, _) => json!({}),
        (OperationOutcome::Failed(reason), OperationKind::Checkpoint(_)) => {
            json!({ "failureCause": throwable(&reason) })
        }
        (OperationOutcome::Failed(reason), _) => json!({ "failure-cause": throwable(&reason) }),
    };
    ok(json!({ "status": { "id": "COMPLETED" }, "operation": result }))
}
