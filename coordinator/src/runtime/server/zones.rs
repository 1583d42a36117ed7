//! Builds the status of each zone, from the leader's view of the servers and the jobs.

use std::collections::BTreeSet;

use tidemill_model::status::{NodeStatus, ZoneStatus};
use tidemill_model::zone::Zone;

use super::node::{Node, Replica};
use crate::engine::leader::LossForecast;
use crate::runtime::replicated_log::ReplicatedLog;

impl Replica {
    /// Returns none on a follower, and for one machine without named zones.
    pub(super) async fn zones(&self, node: &Node, members: &[NodeStatus]) -> Vec<ZoneStatus> {
        let Some(handle) = self.leader.borrow().clone() else { return Vec::new() };
        let task_managers = handle.task_managers().await;
        let mut of_members = self.roster.zones();
        of_members.insert(self.node, node.settings().zone.clone());
        of_members.retain(|id, _| members.iter().any(|member| member.id == *id));
        let zones: BTreeSet<&Zone> = of_members.values().chain(task_managers.iter().map(|it| &it.zone)).collect();
        if zones.len() == 1 && zones.iter().all(|zone| !zone.is_named) {
            return Vec::new();
        }
        let footprints = handle.footprints().await;
        let shrinks_jobs = node.settings().leader.slot_wait.is_some();
        let forecast =
            self.log.state().read(|state| LossForecast::new(state, &task_managers, footprints, shrinks_jobs));
        let quorum = members.iter().filter(|member| member.voter).count() / 2 + 1;
        let status = |name: &String| {
            let is_here = |member: &&NodeStatus| of_members.get(&member.id).is_some_and(|zone| zone.name == *name);
            let remaining = members.iter().filter(|member| member.voter && member.is_heard() && !is_here(member));
            let workers = || task_managers.iter().filter(|it| it.zone.name == *name);
            ZoneStatus {
                name: name.clone(),
                coordinators: members.iter().filter(is_here).map(|member| member.name.clone()).collect(),
                task_managers: workers().map(|it| it.location.name.0.clone()).collect(),
                slots: workers().map(|it| it.slots.count).sum(),
                loses_quorum: remaining.count() < quorum,
                jobs: forecast.affected_jobs(name),
                unreached: workers().filter(|it| it.is_unreached).map(|it| it.location.name.0.clone()).collect(),
            }
        };
        let names: BTreeSet<&String> = zones.iter().map(|zone| &zone.name).collect();
        names.into_iter().map(status).collect()
    }
}
