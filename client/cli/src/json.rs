//! The `--json` output, whose schema is separate from the model so that model changes cannot break scripts.

use std::path::Path;

use serde_json::{Value, json};
use tidemill_model::execution::Failure;
use tidemill_model::id::{ClusterId, JobId, TaskManagerName};
use tidemill_model::job::JobStatus;
use tidemill_model::labels::Labels;

use super::answers::{Answers, alarms, leading, several_clusters};
use super::local_cluster::{Layout, ProcessName};
use super::roster::ClusterProcesses;
use tidemill_job_client::cli::JoinTokens;
use tidemill_job_client::{
    Alarm, AttemptDetails, AutoscalerStatus, ClusterStatus, DrainingSet, Freshness, JobDetails, JobRecord, JobSummary,
    KeptLog, LogText, MemberStatus, MembershipChanged, NodeStatus, Read, Reshape, TakenSavepoint, TaskManagerStatus,
};

pub(super) fn jobs(jobs: &Read<Vec<(JobSummary, Labels)>>) -> String {
    let job = |(job, labels): &(JobSummary, Labels)| {
        json!({
            "id": job.id.to_string(),
            "name": job.name,
            "status": job.status.name(),
            "submitted_ms": job.submitted.0,
            "owner": job.owner,
            "labels": labels,
        })
    };
    line(&json!({ "jobs": jobs.value.iter().map(job).collect::<Vec<_>>(), "read": freshness(&jobs.freshness) }))
}

pub(super) fn job(read: &Read<JobDetails>, record: &JobRecord) -> String {
    let job = &read.value;
    let health = tidemill_model::status::assess(job);
    let history = job.history.iter().map(
        |entry| json!({ "at_ms": entry.at.0, "status": entry.status, "cause": entry.cause.as_ref().map(failure) }),
    );
    let edges = job.graph.edges.iter().map(|edge| {
        json!({
            "source": edge.source.0,
            "target": edge.target.0,
            "partitioning": edge.partitioning.to_string(),
        })
    });
    let vertices = job.graph.vertices.iter().map(|vertex| {
        json!({
            "id": vertex.id.0,
            "name": vertex.name(),
            "parallelism": vertex.parallelism,
            "slot_sharing_group": vertex.slot_sharing_group.0,
            "co_location_group": vertex.co_location_group.as_ref().map(|group| &group.0),
        })
    });
    line(&json!({
        "record": super::job_record::value(record),
        "id": job.id.to_string(),
        "name": job.name,
        "status": job.status.name(),
        "failure": status_failure(&job.status).map(failure),
        "result": result(&job.status),
        "submitted_ms": job.submitted.0,
            "owner": job.owner,
        "waiting_reason": job.waiting_reason,
        "restarts": job.restarts,
        "checkpoints_completed": job.checkpoints_completed,
        "latest_checkpoint": job.latest_checkpoint.map(|id| id.0),
        "restored_checkpoint": job.restored_checkpoint.map(|id| id.0),
        "checkpoints": super::checkpoints::value(job, tidemill_job_client::clock::wall()),
        "records_in": job.records_in,
        "records_out": job.records_out,
        "watermarks": job.watermarks.iter().map(|watermark| {
            json!({ "operator": watermark.operator, "time_ms": watermark.time, "held_by": watermark.held_by })
        }).collect::<Vec<_>>(),
        "verdict": health.verdict,
        "causes": health.causes,
        "evidence": health.evidence,
        "definition": job.definition,
        "figures": super::figures::value(job),
        "history": history.collect::<Vec<_>>(),
        "reshapes": job.reshapes.iter().map(reshape).collect::<Vec<_>>(),
        "autoscaler": job.autoscaler.as_ref().map(autoscaler),
        "warnings": job.warnings,
        "priority": job.priority,
        "zones": job.zones,
        "attempts": job.attempts.iter().map(attempt).collect::<Vec<_>>(),
        "vertices": vertices.collect::<Vec<_>>(),
        "edges": edges.collect::<Vec<_>>(),
        "read": freshness(&read.freshness),
    }))
}

/// Formats the result of `rescale` or `upgrade`.
pub(super) fn reshaped(job: JobId, last: &Reshape) -> String {
    line(&json!({ "id": job.to_string(), "reshape": reshape(last) }))
}

fn reshape(reshape: &Reshape) -> Value {
    json!({
        "number": reshape.number,
        "kind": reshape.kind.name(),
        "description": reshape.description,
        "phase": reshape.phase.name(),
        "began_ms": reshape.began.0,
        "ended_ms": reshape.ended.map(|ended| ended.0),
        "pause_ms": reshape.pause.map(millis),
        "cold_reason": reshape.cold_reason,
        "reason": reshape.reason,
    })
}

pub(super) fn autoscaled(job: JobId, status: Option<&AutoscalerStatus>) -> String {
    line(&json!({ "id": job.to_string(), "autoscaler": status.map(autoscaler) }))
}

fn autoscaler(AutoscalerStatus { policy, reason }: &AutoscalerStatus) -> Value {
    json!({
        "parallelism_min": policy.parallelism_min,
        "parallelism_max": policy.parallelism_max,
        "grow_after_ms": millis(policy.grow_after),
        "shrink_after_ms": millis(policy.shrink_after),
        "reason": reason,
    })
}

pub(super) fn cancelling(job: JobId) -> String {
    line(&json!({ "id": job.to_string(), "status": JobStatus::Cancelling.name() }))
}

pub(super) fn ended(job: JobId, end: &JobStatus) -> String {
    line(&json!({ "id": job.to_string(), "status": end.name(), "failure": status_failure(end).map(failure) }))
}

pub(super) fn savepoint(job: JobId, taken: &TakenSavepoint) -> String {
    line(&json!({ "id": job.to_string(), "path": taken.path, "checkpoint": taken.savepoint.checkpoint.0 }))
}

/// Formats a job's logs and the task managers whose logs are unavailable.
pub(super) fn logs(job: JobId, read: &[(KeptLog, LogText)], unavailable: &[(TaskManagerName, String)]) -> String {
    let log = |(kept, read): &(KeptLog, LogText)| {
        json!({
            "task_manager": kept.task_manager.0,
            "attempt": kept.log.attempt.0,
            "stream": kept.log.stream.to_string(),
            "missing_bytes": read.missing_bytes,
            "text": String::from_utf8_lossy(&read.text),
        })
    };
    let missing = |(name, reason): &(TaskManagerName, String)| json!({ "task_manager": name.0, "reason": reason });
    line(&json!({
        "id": job.to_string(),
        "logs": read.iter().map(log).collect::<Vec<_>>(),
        "unavailable": unavailable.iter().map(missing).collect::<Vec<_>>(),
    }))
}

fn freshness(freshness: &Freshness) -> Value {
    json!({
        "consistency": freshness.consistency.to_string(),
        "node": freshness.node.0,
        "applied_index": freshness.applied_index,
        "age_ms": freshness.age.map(millis),
    })
}

pub(super) fn members(roster: &ClusterProcesses) -> String {
    let members = &roster.members;
    let member = |member: &MemberStatus| {
        let own = member.own.as_ref();
        json!({
            "node": member.node.id.0,
            "name": member.node.name,
            "role": role(&member.node),
            "leader": member.node.leader,
            "raft": member.node.raft_address,
            "client": member.node.client_address,
            "applied_index": own.ok().map(|own| own.applied_index),
            "matched_index": member.node.matched_index,
            "lag": member.lag,
            "release": roster.member_release(member),
            "answered_ms": member.node.answered.map(millis),
            "alarms": own.map(|own| own.alarms.clone()).unwrap_or_default(),
            "alarm_details": alarm_details(own.iter().flat_map(|own| &own.alarm_details)),
            "error": own.err().map(ToString::to_string),
        })
    };
    let worker = |one: &TaskManagerStatus| json!({ "name": one.name.0, "release": roster.task_manager_release(one) });
    line(&json!({
        "members": members.iter().map(member).collect::<Vec<_>>(),
        "task_managers": roster.task_managers.iter().map(worker).collect::<Vec<_>>(),
    }))
}

pub(super) fn membership(changed: &MembershipChanged) -> String {
    let node = |node: &NodeStatus| json!({ "node": node.id.0, "name": node.name, "role": role(node) });
    line(&json!({
        "node": changed.node.0,
        "name": changed.name,
        "members": changed.nodes.iter().map(node).collect::<Vec<_>>(),
    }))
}

pub(super) fn role(node: &NodeStatus) -> &'static str {
    match (node.leader, node.voter) {
        (true, _) => "leader",
        (false, true) => "voter",
        (false, false) => "learner",
    }
}

fn millis(duration: std::time::Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Formats the result of `cluster start`.
pub(super) fn started(layout: &Layout, dir: &Path) -> String {
    let process = |name: ProcessName| json!({ "name": name.to_string(), "pid": layout.process(name).map(|at| at.pid) });
    line(&json!({
        "dir": dir.display().to_string(),
        "coordinators": layout.addresses(),
        "dashboard": layout.dashboard(),
        "processes": layout.names().map(process).collect::<Vec<_>>(),
    }))
}

/// Formats the result of `cluster stop`.
pub(super) fn stopped(names: &[String]) -> String {
    line(&json!({ "stopped": names }))
}

/// Formats the result of `cluster init`.
pub(super) fn initialized(cluster: ClusterId, existed: bool, tokens: Option<&JoinTokens>) -> String {
    line(&json!({ "cluster": cluster.to_string(), "existed": existed, "join_tokens": tokens }))
}

/// Formats the result of `cluster status`.
pub(super) fn cluster(answers: &Answers) -> String {
    let leader = leading(answers);
    let mixture = several_clusters(answers);
    let coordinators = answers.iter().map(|(address, answer)| match answer {
        Ok(status) => coordinator(address, status),
        Err(error) => json!({ "address": address, "error": error.to_string() }),
    });
    line(&json!({
        "cluster": leader.map(|status| status.cluster.to_string()),
        "epoch": leader.and_then(|status| status.epoch).map(|epoch| epoch.0),
        "leader": leader.and_then(|status| status.leader()).map(|node| node.client_address.clone()),
        "coordinators": coordinators.collect::<Vec<_>>(),
        "tolerated_failures": leader.and_then(ClusterStatus::tolerated_failures),
        "alarms": mixture.iter().map(|alarm| &alarm.reason).collect::<Vec<_>>(),
        "alarm_details": alarm_details(alarms(answers).into_iter().map(|(_, alarm)| alarm).chain(&mixture)),
        "task_managers": leader.map(|status| task_managers(&status.task_managers)),
        "takeovers": leader.map(takeovers),
        "zones": leader.map(|status| status.zones.iter().map(super::zones::value).collect::<Vec<_>>()),
    }))
}

fn alarm_details<'a>(alarms: impl Iterator<Item = &'a Alarm>) -> Value {
    alarms.map(|it| json!({ "code": it.code.to_string(), "machine": it.machine, "reason": it.reason })).collect()
}

fn coordinator(address: &str, status: &ClusterStatus) -> Value {
    let own = status.nodes.iter().find(|node| node.id == status.node);
    let round_trips = status.timings.round_trips.iter();
    json!({
        "address": address,
        "node_id": status.node.0,
        "name": own.map(|node| node.name.clone()),
        "raft_address": own.map(|node| node.raft_address.clone()),
        "leader": status.from_leader(),
        "epoch": status.epoch.map(|epoch| epoch.0),
        "applied_index": status.applied_index,
        // Some JSON parsers lose precision on 64-bit integers.
        "state_checksum": format!("{:016x}", status.state_checksum),
        "alarms": status.alarms,
        "alarm_details": alarm_details(status.alarm_details.iter()),
        "stalled_ms": status.timings.stalled_for.as_millis(),
        "sync_ms": status.timings.sync_time.map(|time| time.as_millis()),
        "round_trips_ms": round_trips.map(|(name, time)| (name, json!(time.map(|it| it.as_millis())))).collect::<Value>(),
    })
}

pub(super) fn task_manager_list(managers: &[TaskManagerStatus]) -> String {
    line(&json!({ "task_managers": task_managers(managers) }))
}

/// Formats the result of `taskmanager drain` or `undrain`.
pub(super) fn draining(set: &DrainingSet) -> String {
    line(&json!({ "id": set.id.to_string(), "name": set.name.0 }))
}

/// Formats the result of `taskmanager even-out`.
pub(super) fn evened_out(moves: &[(JobId, Reshape)], declined: &[JobId]) -> String {
    let moves: Vec<Value> =
        moves.iter().map(|(job, ended)| json!({ "job": job.to_string(), "reshape": reshape(ended) })).collect();
    let declined: Vec<String> = declined.iter().map(ToString::to_string).collect();
    line(&json!({ "moves": moves, "declined": declined }))
}

fn task_managers(managers: &[TaskManagerStatus]) -> Value {
    let manager = |manager: &TaskManagerStatus| {
        json!({
            "id": manager.id.to_string(),
            "name": manager.name.0,
            "data_address": manager.data_address,
            "slots": manager.slots,
            "free_slots": manager.free_slots,
            "slot_memory_bytes": manager.slot_memory_bytes,
            "heartbeat_age_ms": u64::try_from(manager.heartbeat_age.as_millis()).unwrap_or(u64::MAX),
            "pid": manager.process_id,
            "draining": manager.draining,
            "jobs": manager.jobs.iter().map(ToString::to_string).collect::<Vec<_>>(),
        })
    };
    managers.iter().map(manager).collect()
}

fn takeovers(status: &ClusterStatus) -> Value {
    let takeover = |takeover: &tidemill_job_client::Takeover| {
        json!({
            "epoch": takeover.epoch.0,
            "job": takeover.job.to_string(),
            "tasks_adopted": takeover.tasks_adopted,
            "tasks_restarted": takeover.tasks_restarted,
        })
    };
    status.takeovers.iter().map(takeover).collect()
}

fn attempt(attempt: &AttemptDetails) -> Value {
    let id = attempt.report.attempt;
    json!({
        "vertex": id.vertex.vertex.0,
        "subtask": id.vertex.subtask.0,
        "attempt": id.attempt.0,
        "state": attempt.report.state.name(),
        "task_manager": attempt.task_manager.as_ref().map(|name| name.0.clone()),
        "slot": attempt.slot,
        "pid": attempt.process_id,
        "figures": attempt.figures,
        "state_bytes": attempt.state_bytes,
    })
}

fn failure(failure: &Failure) -> Value {
    json!({
        "kind": failure.kind.to_string(),
        "cause": failure.cause().map(|cause| cause.code()),
        "operator": failure.operator,
        "vertex": failure.vertex.map(|vertex| vertex.vertex.0),
        "subtask": failure.vertex.map(|vertex| vertex.subtask.0),
        "message": failure.message,
    })
}

/// Returns the failure of a failing or failed job.
pub(super) fn status_failure(status: &JobStatus) -> Option<&Failure> {
    match status {
        JobStatus::Failing(failure) | JobStatus::Failed(failure) => Some(failure),
        JobStatus::Created
        | JobStatus::Running
        | JobStatus::Restarting
        | JobStatus::Cancelling
        | JobStatus::Committing
        | JobStatus::Finished(_)
        | JobStatus::Canceled => None,
    }
}

fn result(status: &JobStatus) -> Option<Value> {
    match status {
        JobStatus::Finished(result) => Some(json!({
            "net_runtime_ms": u64::try_from(result.net_runtime.as_millis()).unwrap_or(u64::MAX),
            "accumulators": result.accumulators,
        })),
        JobStatus::Created
        | JobStatus::Running
        | JobStatus::Restarting
        | JobStatus::Cancelling
        | JobStatus::Failing(_)
        | JobStatus::Committing
        | JobStatus::Canceled
        | JobStatus::Failed(_) => None,
    }
}

pub(super) fn line(value: &Value) -> String {
    format!("{value:#}\n")
}
