//! Builds the status of each zone, from the leader's view of the servers and the jobs.

use std::collections::{BTreeMap, BTreeSet};

use tidemill_model::id::NodeId;
use tidemill_model::status::{NodeStatus, ZoneStatus};
use tidemill_model::zone::Zone;

use super::zone_forecasts::ZoneHosts;
use crate::engine::leader::LossForecast;
use crate::runtime::replicated_log::ReplicatedLog;
use crate::runtime::server::node::{Node, Replica};

impl Replica {
    /// Returns none on a follower, and for one machine without named zones.
    pub(crate) async fn zones(&self, node: &Node, members: &[NodeStatus]) -> Vec<ZoneStatus> {
        let Some(handle) = self.leader.borrow().clone() else { return Vec::new() };
        let mut task_managers = handle.task_managers().await;
        let mut of_members = self.roster.zones();
        of_members.insert(self.node, node.settings().zone.clone());
        of_members.retain(|id, _| members.iter().any(|member| member.id == *id));
        let address = |id: &NodeId| members.iter().find(|member| member.id == *id).map_or("", |it| &it.raft_address);
        let coordinators = of_members.iter_mut().map(|(id, zone)| (address(id), zone));
        share_names(coordinators.chain(task_managers.iter_mut().map(|it| (&*it.location.data_address, &mut it.zone))));
        let zones: BTreeSet<&Zone> = of_members.values().chain(task_managers.iter().map(|it| &it.zone)).collect();
        if zones.len() == 1 && zones.iter().all(|zone| !zone.is_named) {
            return Vec::new();
        }
        let pool = handle.slot_pool().await;
        let forecast = self.log.state().read(|state| LossForecast::new(state, pool));
        let mut hosts: ZoneHosts = zones.iter().map(|zone| (zone.name.clone(), BTreeSet::new())).collect();
        for task_manager in &task_managers {
            hosts.entry(task_manager.zone.name.clone()).or_default().insert(task_manager.location.id);
        }
        let names: Vec<String> = hosts.keys().cloned().collect();
        let affected = self.forecasts.affected_jobs(forecast, hosts).await;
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
                jobs: affected.get(name).cloned().unwrap_or_default(),
                unreached: workers().filter(|it| it.is_unreached).map(|it| it.location.name.0.clone()).collect(),
            }
        };
        names.iter().map(status).collect()
    }
}

/// Puts each server without a named zone into that of the other servers on its host, if they agree.
fn share_names<'a>(servers: impl Iterator<Item = (&'a str, &'a mut Zone)>) {
    let mut hosts: BTreeMap<&str, Vec<&mut Zone>> = BTreeMap::new();
    for (address, zone) in servers {
        hosts.entry(address.rsplit_once(':').map_or(address, |(host, _)| host)).or_default().push(zone);
    }
    for zones in hosts.into_values() {
        let mut named: BTreeSet<Zone> =
            zones.iter().filter(|zone| zone.is_named).map(|zone| Zone::clone(zone)).collect();
        let Some(shared) = named.pop_first().filter(|_| named.is_empty()) else { continue };
        for zone in zones {
            zone.clone_from(&shared);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn server_without_a_zone_joins_that_of_its_host() {
        let addresses = ["m1:1", "m1:2", "m2:1", "m2:2", "m2:3", "m3:1"];
        let mut zones = ["a", "", "a", "b", "", ""].map(|name| Zone::new(name, "own"));
        share_names(addresses.into_iter().zip(&mut zones));
        assert_eq!(zones.map(|zone| zone.name), ["a", "a", "a", "b", "own", "own"]);
    }
}
