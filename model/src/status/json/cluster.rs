//! The cluster: its coordinators with their alarms, its task managers and its zones.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;

use super::millis;
use crate::status::{AffectedJob, Alarm, ClusterStatus, NodeStatus, TaskManagerStatus, ZoneStatus};

/// Silence towards the leader from which a member counts as missing.
const MISSING_AFTER: Duration = Duration::from_secs(2);

/// An address that was asked, with its coordinator's status or the reason for its lack.
pub type CoordinatorAnswer<'a> = (&'a str, Result<&'a ClusterStatus, String>);

#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Cluster {
    /// `None` if no leader has answered, which only `--json` can report. The same holds for `leader`, `epoch` and
    /// `tolerated_failures`, and the lists of task managers, takeovers and zones are empty then.
    id: Option<String>,
    /// The leader's name.
    leader: Option<String>,
    epoch: Option<u64>,
    /// What needs a person's attention.
    alarms: Vec<String>,
    /// The same alarms in the same order, with their codes.
    alarm_details: Vec<Alarm>,
    coordinators: Vec<Coordinator>,
    /// The number of further voters that may fail without the loss of the quorum.
    tolerated_failures: Option<usize>,
    task_managers: Vec<TaskManager>,
    /// The jobs that the leader has taken over.
    takeovers: Vec<Takeover>,
    /// Empty on one machine without named zones.
    zones: Vec<Zone>,
}

impl Cluster {
    /// Combines the coordinators' answers. `leader` is the leader's own status; `None` if it has not answered.
    #[must_use]
    pub fn new(leader: Option<&ClusterStatus>, answers: &[CoordinatorAnswer<'_>]) -> Self {
        let statuses = answers.iter().filter_map(|(_, answer)| answer.as_ref().ok().copied());
        let views: Vec<&ClusterStatus> = leader.into_iter().chain(statuses).collect();
        let coordinators: Vec<Coordinator> = answers.iter().map(|it| Coordinator::new(it, leader, &views)).collect();
        let reports = coordinators.iter().map(|it| (it.name.as_ref().unwrap_or(&it.address), &it.alarm_details[..]));
        let alarms = Alarm::distinct(reports);
        let takeovers = leader.iter().flat_map(|it| &it.takeovers).map(|it| Takeover {
            epoch: it.epoch.0,
            job: it.job.to_string(),
            tasks_adopted: it.tasks_adopted,
            tasks_restarted: it.tasks_restarted,
        });
        Self {
            id: leader.map(|it| it.cluster.to_string()),
            leader: leader.and_then(|it| it.nodes.iter().find(|node| node.id == it.node)).map(|node| node.name.clone()),
            epoch: leader.and_then(|it| it.epoch).map(|epoch| epoch.0),
            alarms: alarms.iter().map(|(reporter, alarm)| alarm.attributed_to(reporter)).collect(),
            alarm_details: alarms.into_iter().map(|(_, alarm)| alarm.clone()).collect(),
            coordinators,
            tolerated_failures: leader.and_then(ClusterStatus::tolerated_failures),
            task_managers: leader.iter().flat_map(|it| &it.task_managers).map(TaskManager::from).collect(),
            takeovers: takeovers.collect(),
            zones: leader.iter().flat_map(|it| &it.zones).cloned().map(Zone::from).collect(),
        }
    }

    /// Adds an alarm that no coordinator has raised.
    pub fn add_alarm(&mut self, alarm: Alarm) {
        self.alarms.push(alarm.reason.clone());
        self.alarm_details.push(alarm);
    }
}

#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
struct Coordinator {
    /// The address that was asked.
    address: String,
    /// `None` if no known member has the address, as for the next four.
    name: Option<String>,
    node_id: Option<u64>,
    /// `leader`, `voter` or `learner`.
    role: Option<&'static str>,
    client_address: Option<String>,
    raft_address: Option<String>,
    is_missing: bool,
    /// Entries of the leader's log that the coordinator lacks, if known.
    lag: Option<u64>,
    /// Why the coordinator has not answered. The further fields are its own report, and are empty then.
    error: Option<String>,
    http_address: Option<String>,
    /// Whether the coordinator takes itself for the leader.
    leader: bool,
    epoch: Option<u64>,
    applied_index: Option<u64>,
    /// 16 hexadecimal digits; `None` in REST, which saves the cost.
    state_checksum: Option<String>,
    alarms: Vec<String>,
    alarm_details: Vec<Alarm>,
    /// Time for which the coordinator has waited for a leader, or for a pending decision.
    stalled_ms: Option<u64>,
    /// Duration of the log's last sync, if known.
    sync_ms: Option<u64>,
    /// The last round trip to each other coordinator; `None` if that has not answered.
    round_trips_ms: BTreeMap<String, Option<u64>>,
}

impl Coordinator {
    /// Describes the member as the first of the `views` that knows it.
    fn new(
        (address, answer): &CoordinatorAnswer<'_>,
        leader: Option<&ClusterStatus>,
        views: &[&ClusterStatus],
    ) -> Self {
        let own = answer.as_ref().ok().copied();
        let is_same_cluster = |view: &&ClusterStatus| own.is_none_or(|own| own.cluster == view.cluster);
        let is_meant = |node: &&NodeStatus| own.map_or(node.client_address == *address, |own| own.node == node.id);
        let node = views.iter().copied().filter(is_same_cluster).flat_map(|view| &view.nodes).find(is_meant);
        let leader = leader.filter(is_same_cluster);
        let role = |node: &NodeStatus| match (leader.is_some_and(|leader| leader.node == node.id), node.voter) {
            (true, _) => "leader",
            (false, true) => "voter",
            (false, false) => "learner",
        };
        let matched = node.and_then(|node| node.matched_index);
        let round_trips = own.iter().flat_map(|own| &own.timings.round_trips);
        Self {
            address: (*address).to_owned(),
            name: node.map(|node| node.name.clone()),
            node_id: own.map(|own| own.node.0).or(node.map(|node| node.id.0)),
            role: node.map(role),
            client_address: node.map(|node| node.client_address.clone()),
            raft_address: node.map(|node| node.raft_address.clone()),
            is_missing: own.is_none() && node.and_then(|node| node.answered).is_none_or(|ago| ago >= MISSING_AFTER),
            lag: leader.zip(matched).map(|(leader, matched)| leader.last_log_index.saturating_sub(matched)),
            error: answer.as_ref().err().cloned(),
            http_address: own.and_then(|own| own.http_address.clone()),
            leader: own.is_some_and(ClusterStatus::from_leader),
            epoch: own.and_then(|own| own.epoch).map(|epoch| epoch.0),
            applied_index: own.map(|own| own.applied_index),
            // Some JSON parsers lose precision on 64-bit integers.
            state_checksum: own.map(|own| own.state_checksum).filter(|sum| *sum != 0).map(|sum| format!("{sum:016x}")),
            alarms: own.map(|own| own.alarms.clone()).unwrap_or_default(),
            alarm_details: own.map(|own| own.alarm_details.clone()).unwrap_or_default(),
            stalled_ms: own.map(|own| millis(own.timings.stalled_for)),
            sync_ms: own.and_then(|own| own.timings.sync_time).map(millis),
            round_trips_ms: round_trips.map(|(name, time)| (name.clone(), time.map(millis))).collect(),
        }
    }
}

#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TaskManager {
    /// The id of this run of the process.
    id: String,
    name: String,
    data_address: String,
    slots: u32,
    free_slots: u32,
    slot_memory_bytes: u64,
    heartbeat_age_ms: u64,
    pid: u32,
    is_draining: bool,
    /// The number of jobs that hold slots.
    jobs: usize,
    job_ids: Vec<String>,
}

impl From<&TaskManagerStatus> for TaskManager {
    fn from(status: &TaskManagerStatus) -> Self {
        Self {
            id: status.id.to_string(),
            name: status.name.0.clone(),
            data_address: status.data_address.clone(),
            slots: status.slots,
            free_slots: status.free_slots,
            slot_memory_bytes: status.slot_memory_bytes,
            heartbeat_age_ms: millis(status.heartbeat_age),
            pid: status.process_id,
            is_draining: status.draining,
            jobs: status.jobs.len(),
            job_ids: status.jobs.iter().map(ToString::to_string).collect(),
        }
    }
}

#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
struct Takeover {
    epoch: u64,
    job: String,
    /// The number of tasks that kept running.
    tasks_adopted: u32,
    tasks_restarted: u32,
}

/// A zone's servers, and the effects of losing them all at once.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Zone {
    name: String,
    coordinators: Vec<String>,
    task_managers: Vec<String>,
    slots: u32,
    /// Whether the other zones lack a quorum.
    loses_quorum: bool,
    /// The jobs that the loss would disturb, the worst effect first.
    jobs: Vec<ZoneJob>,
    /// The task managers whose data port does not answer the leader.
    unreached: Vec<String>,
    /// The effects in sentences.
    consequences: Vec<String>,
}

#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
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
            unreached: zone.unreached,
            jobs: zone.jobs.into_iter().map(job).collect(),
        }
    }
}
