//! The cluster: its coordinators with their alarms, and its task managers.

use std::time::Duration;

use futures::future::join_all;
use schemars::JsonSchema;
use serde::Serialize;
use tidemill_model::status::{AffectedJob, Alarm, ClusterStatus, NodeStatus, ZoneStatus};
use tidemill_proto::pb::{self, client_client::ClientClient};
use tidemill_security::access::Caller;

use crate::runtime::replicated_log::ReplicatedLog;
use crate::runtime::server::rest::context::{Context, millis};

/// Time for another coordinator's own status, beside the round trips of a new connection. A silent member must not hold the page up.
const MEMBER_TIMEOUT: Duration = Duration::from_millis(400);

/// Silence towards the leader from which a member counts as missing.
const MISSING_AFTER: Duration = Duration::from_secs(2);

#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct Cluster {
    id: String,
    /// The leader's name.
    leader: String,
    /// The caller's name and role; `None` for a caller without a token.
    user: Option<User>,
    /// What needs a person's attention.
    alarms: Vec<String>,
    /// The same alarms in the same order, with their codes.
    alarm_details: Vec<Alarm>,
    coordinators: Vec<Coordinator>,
    /// The number of further voters that may fail without the loss of the quorum.
    tolerated_failures: usize,
    task_managers: Vec<TaskManager>,
    /// Empty on one machine without named zones.
    zones: Vec<Zone>,
    /// The number of jobs that have not ended.
    active_jobs: usize,
    /// The default folder for savepoints, if there is one.
    savepoint_dir: Option<String>,
}

#[derive(Debug, Serialize, JsonSchema)]
struct User {
    name: String,
    role: String,
}

#[derive(Debug, Serialize, JsonSchema)]
struct Coordinator {
    name: String,
    /// `leader`, `voter` or `learner`.
    role: &'static str,
    client_address: String,
    /// `None` unless the coordinator has answered.
    http_address: Option<String>,
    is_missing: bool,
    /// Entries of the leader's log that the coordinator lacks, if known.
    lag: Option<u64>,
}

#[derive(Debug, Serialize, JsonSchema)]
struct TaskManager {
    name: String,
    data_address: String,
    slots: u32,
    free_slots: u32,
    slot_memory_bytes: u64,
    heartbeat_age_ms: u64,
    is_draining: bool,
    /// The number of jobs that hold slots.
    jobs: usize,
}

/// A zone's servers, and the effects of losing them all at once.
#[derive(Debug, Serialize, JsonSchema)]
struct Zone {
    name: String,
    coordinators: Vec<String>,
    task_managers: Vec<String>,
    slots: u32,
    /// Whether the other zones lack a quorum.
    loses_quorum: bool,
    /// The jobs that the loss would disturb, the worst effect first.
    jobs: Vec<ZoneJob>,
    /// The effects in sentences.
    consequences: Vec<String>,
}

#[derive(Debug, Serialize, JsonSchema)]
struct ZoneJob {
    id: String,
    name: String,
    /// `fails`, `waits`, `starts-over`, `shrinks`, `restarts` or `moves`.
    effect: &'static str,
}

impl From<ZoneStatus> for Zone {
    fn from(zone: ZoneStatus) -> Self {
        let job = |job: AffectedJob| ZoneJob { id: job.id.to_string(), name: job.name, effect: job.effect.name() };
        Self {
            consequences: zone.consequences(),
            name: zone.name,
            coordinators: zone.coordinators,
            task_managers: zone.task_managers,
            slots: zone.slots,
            loses_quorum: zone.loses_quorum,
            jobs: zone.jobs.into_iter().map(job).collect(),
        }
    }
}

async fn status_of(context: &Context<'_>, own: &ClusterStatus, node: &NodeStatus) -> Option<ClusterStatus> {
    if node.id == own.node {
        return Some(own.clone());
    }
    let mut client = ClientClient::new(context.node.channels().shared(&node.client_address).ok()?);
    let round_trip = own.timings.round_trips.get(&node.name).copied().flatten().unwrap_or_default();
    let limit = MEMBER_TIMEOUT + 3 * round_trip;
    let request = pb::ClusterStatusRequest { without_checksum: true, ..pb::ClusterStatusRequest::default() };
    let answer = tokio::time::timeout(limit, client.cluster_status(request)).await;
    answer.ok()?.ok()?.into_inner().try_into().ok()
}

pub(super) async fn cluster(context: &Context<'_>) -> Cluster {
    let own = context.replica.cluster_status(context.node).await;
    let answers = join_all(own.nodes.iter().map(|node| status_of(context, &own, node))).await;
    let reports = own.nodes.iter().zip(&answers);
    let alarms = Alarm::distinct(
        reports.clone().filter_map(|(node, answer)| Some((&node.name, &answer.as_ref()?.alarm_details[..]))),
    );
    let mut coordinators = Vec::new();
    for (node, answer) in reports {
        coordinators.push(Coordinator {
            name: node.name.clone(),
            role: if node.id == own.node {
                "leader"
            } else if node.voter {
                "voter"
            } else {
                "learner"
            },
            client_address: node.client_address.clone(),
            http_address: answer.as_ref().and_then(|status| status.http_address.clone()),
            is_missing: answer.is_none() && node.answered.is_none_or(|silence| silence >= MISSING_AFTER),
            lag: node.matched_index.map(|matched| own.last_log_index.saturating_sub(matched)),
        });
    }
    let tolerated_failures = own.tolerated_failures().unwrap_or_default();
    let task_managers = own.task_managers.into_iter().map(|it| TaskManager {
        name: it.name.0,
        data_address: it.data_address,
        slots: it.slots,
        free_slots: it.free_slots,
        slot_memory_bytes: it.slot_memory_bytes,
        heartbeat_age_ms: millis(it.heartbeat_age),
        is_draining: it.draining,
        jobs: it.jobs.len(),
    });
    let user = if let Caller::User { name, role } = &context.call.caller {
        Some(User { name: name.clone(), role: role.to_string() })
    } else {
        None
    };
    Cluster {
        id: own.cluster.to_string(),
        leader: context.replica.log.name(),
        user,
        alarms: alarms.iter().map(|(reporter, alarm)| alarm.attributed_to(reporter)).collect(),
        alarm_details: alarms.into_iter().map(|(_, alarm)| alarm.clone()).collect(),
        coordinators,
        tolerated_failures,
        task_managers: task_managers.collect(),
        zones: own.zones.into_iter().map(Zone::from).collect(),
        active_jobs: context.replica.log.state().read(|state| state.jobs.len() - state.ended.len()),
        savepoint_dir: context.node.settings().savepoint_dir.clone(),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use schemars::{Schema, schema_for};
    use tidemill_model::facts::FailureCause;
    use tidemill_model::id::TaskManagerName;
    use tidemill_model::status::{AlarmCode, CauseKind};

    /// Lists an enum's names. Its schema has a constant for each variant with a comment, and one list for the others.
    fn names(schema: Schema) -> Vec<String> {
        let schema = schema.to_value();
        let mut names = Vec::new();
        for choice in schema["oneOf"].as_array().unwrap() {
            let listed = choice["enum"].as_array().cloned().unwrap_or_else(|| vec![choice["const"].clone()]);
            names.extend(listed.iter().map(|name| name.as_str().unwrap().to_owned()));
        }
        names
    }

    #[test]
    fn manual_has_one_entry_for_each_code() {
        let unreachable = FailureCause::Unreachable(TaskManagerName(String::new()));
        let failures = [FailureCause::OutOfMemory, unreachable, FailureCause::TakenOver, FailureCause::NotResumed];
        let mut codes: BTreeSet<String> = failures.iter().map(|cause| cause.code().to_owned()).collect();
        codes.extend(names(schema_for!(AlarmCode)));
        codes.extend(names(schema_for!(CauseKind)));

        let page = include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/troubleshooting.md"));
        let mut entries: Vec<&str> =
            page.lines().filter_map(|line| line.strip_prefix("### `")?.strip_suffix('`')).collect();
        entries.sort_unstable();
        assert_eq!(entries, Vec::from_iter(codes));
    }
}
