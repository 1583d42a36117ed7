//! Conversions of a cluster's status.

use std::time::Duration;

use tidemill_model::id::{LeaderEpoch, NodeId, TaskManagerName};
use tidemill_model::status::{Alarm, AlarmCode, ClusterStatus, NodeStatus, RaftTimings, Takeover, TaskManagerStatus};

use super::{Error, all, cluster_id, job_id, list, millis, task_manager_id, uuid_bytes};
use crate::pb;

/// The service adds `read` and `program`.
impl From<ClusterStatus> for pb::ClusterStatusResponse {
    fn from(status: ClusterStatus) -> Self {
        Self {
            cluster_id: uuid_bytes(status.cluster.0),
            epoch: status.epoch.map_or(0, |epoch| epoch.0),
            nodes: all(status.nodes),
            task_managers: all(status.task_managers),
            takeovers: all(status.takeovers),
            node_id: status.node.0,
            applied_index: status.applied_index,
            state_checksum: status.state_checksum,
            last_log_index: status.last_log_index,
            committed_index: status.committed_index,
            alarms: status.alarms,
            alarm_details: all(status.alarm_details),
            job_defaults: status.job_defaults,
            http_address: status.http_address,
            zones: all(status.zones),
            timings: Some(status.timings.into()),
            read: None,
            program: 0,
        }
    }
}

impl From<Alarm> for pb::Alarm {
    fn from(alarm: Alarm) -> Self {
        Self { code: alarm.code.to_string(), machine: alarm.machine, reason: alarm.reason }
    }
}

impl From<pb::Alarm> for Alarm {
    fn from(alarm: pb::Alarm) -> Self {
        Self::new(AlarmCode::named(&alarm.code), alarm.machine, alarm.reason)
    }
}

impl From<RaftTimings> for pb::RaftTimings {
    fn from(timings: RaftTimings) -> Self {
        let round_trips = timings.round_trips.into_iter();
        Self {
            stalled_ms: millis(timings.stalled_for),
            sync_ms: timings.sync_time.map(millis),
            round_trips: round_trips.map(|(peer, time)| pb::RoundTrip { peer, time_ms: time.map(millis) }).collect(),
        }
    }
}

impl From<pb::RaftTimings> for RaftTimings {
    fn from(message: pb::RaftTimings) -> Self {
        let mut timings = Self::default();
        timings.stalled_for = Duration::from_millis(message.stalled_ms);
        timings.sync_time = message.sync_ms.map(Duration::from_millis);
        for round_trip in message.round_trips {
            timings.round_trips.insert(round_trip.peer, round_trip.time_ms.map(Duration::from_millis));
        }
        timings
    }
}

impl From<NodeStatus> for pb::NodeStatus {
    fn from(node: NodeStatus) -> Self {
        Self {
            node_id: node.id.0,
            name: node.name,
            client_address: node.client_address,
            raft_address: node.raft_address,
            leader: node.leader,
            voter: node.voter,
            matched_index: node.matched_index,
            answered_ms: node.answered.map(millis),
        }
    }
}

impl From<TaskManagerStatus> for pb::TaskManagerStatus {
    fn from(status: TaskManagerStatus) -> Self {
        Self {
            id: uuid_bytes(status.id.0),
            name: status.name.0,
            data_address: status.data_address,
            slots: status.slots,
            free_slots: status.free_slots,
            slot_memory_bytes: status.slot_memory_bytes,
            heartbeat_age_ms: millis(status.heartbeat_age),
            process_id: status.process_id,
            draining: status.draining,
            jobs: status.jobs.into_iter().map(|job| uuid_bytes(job.0)).collect(),
        }
    }
}

impl From<Takeover> for pb::Takeover {
    fn from(Takeover { epoch, job, tasks_adopted, tasks_restarted }: Takeover) -> Self {
        Self { epoch: epoch.0, job: uuid_bytes(job.0), tasks_adopted, tasks_restarted }
    }
}

impl TryFrom<pb::ClusterStatusResponse> for ClusterStatus {
    type Error = Error;

    fn try_from(status: pb::ClusterStatusResponse) -> Result<Self, Error> {
        let alarm_details = status.alarm_details.into_iter().map(Alarm::from).collect();
        Ok(Self {
            cluster: cluster_id(&status.cluster_id, "ClusterStatusResponse.cluster_id")?,
            epoch: Some(LeaderEpoch(status.epoch)).filter(|epoch| epoch.0 != 0),
            nodes: status.nodes.into_iter().map(NodeStatus::from).collect(),
            task_managers: status
                .task_managers
                .into_iter()
                .map(TaskManagerStatus::try_from)
                .collect::<Result<_, _>>()?,
            takeovers: status.takeovers.into_iter().map(Takeover::try_from).collect::<Result<_, _>>()?,
            node: NodeId(status.node_id),
            applied_index: status.applied_index,
            state_checksum: status.state_checksum,
            last_log_index: status.last_log_index,
            committed_index: status.committed_index,
            alarms: status.alarms,
            alarm_details,
            job_defaults: status.job_defaults,
            heard: status.read.and_then(|read| read.age_ms).map(Duration::from_millis),
            http_address: status.http_address,
            zones: list(status.zones)?,
            timings: status.timings.unwrap_or_default().into(),
        })
    }
}

impl From<pb::NodeStatus> for NodeStatus {
    fn from(node: pb::NodeStatus) -> Self {
        Self {
            id: NodeId(node.node_id),
            name: node.name,
            client_address: node.client_address,
            raft_address: node.raft_address,
            leader: node.leader,
            voter: node.voter,
            matched_index: node.matched_index,
            answered: node.answered_ms.map(Duration::from_millis),
        }
    }
}

impl TryFrom<pb::TaskManagerStatus> for TaskManagerStatus {
    type Error = Error;

    fn try_from(status: pb::TaskManagerStatus) -> Result<Self, Error> {
        let jobs = status.jobs.iter().map(|job| job_id(job, "TaskManagerStatus.jobs"));
        Ok(Self {
            id: task_manager_id(&status.id, "TaskManagerStatus.id")?,
            name: TaskManagerName(status.name),
            data_address: status.data_address,
            slots: status.slots,
            free_slots: status.free_slots,
            slot_memory_bytes: status.slot_memory_bytes,
            heartbeat_age: Duration::from_millis(status.heartbeat_age_ms),
            process_id: status.process_id,
            draining: status.draining,
            jobs: jobs.collect::<Result<_, _>>()?,
        })
    }
}

impl TryFrom<pb::Takeover> for Takeover {
    type Error = Error;

    fn try_from(takeover: pb::Takeover) -> Result<Self, Error> {
        Ok(Self {
            epoch: LeaderEpoch(takeover.epoch),
            job: job_id(&takeover.job, "Takeover.job")?,
            tasks_adopted: takeover.tasks_adopted,
            tasks_restarted: takeover.tasks_restarted,
        })
    }
}
