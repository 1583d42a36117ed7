//! Network partitions between servers. Clients can still reach every host.

use super::injector::Nemesis;
use crate::cluster::Cluster;
use crate::host::{Host, Role};
use crate::schedule::Fault;

pub(super) struct PartitionNemesis {
    fault: Fault,
    /// Loss counter of each receiving host at the start of the fault.
    before: Vec<(Host, u64)>,
}

impl PartitionNemesis {
    pub(super) fn new(fault: Fault) -> Self {
        Self { fault, before: Vec::new() }
    }

    /// Returns the directed links to cut.
    fn links(&self, cluster: &Cluster, targets: &[Host]) -> Vec<(Host, Host)> {
        let fault = self.fault;
        let spared = [(Fault::CutCoordinators, Role::TaskManager), (Fault::CutWorkers, Role::Coordinator)];
        let (near, far): (&[Host], Vec<Host>) = match targets {
            [_, second] if matches!(fault, Fault::CutPair | Fault::CutOneWay) => (&targets[..1], vec![*second]),
            _ => {
                let is_far = |host: &Host| !targets.contains(host) && !spared.contains(&(fault, host.role));
                (targets, cluster.servers().filter(is_far).collect())
            }
        };
        let pairs = || near.iter().flat_map(|near| far.iter().map(|far| (*near, *far)));
        let outwards = pairs().filter(|_| fault != Fault::IsolateIn);
        let inwards = pairs().filter(|_| !matches!(fault, Fault::IsolateOut | Fault::CutOneWay));
        outwards.chain(inwards.map(|(near, far)| (far, near))).collect()
    }
}

impl Nemesis for PartitionNemesis {
    fn missing(&self, cluster: &Cluster) -> Option<String> {
        let hidden = self.fault.is_between_workers() && cluster.net.name() == "proxy";
        hidden.then(|| "a proxy acknowledges packets, so task managers cannot notice the cut".to_owned())
    }

    fn start(&mut self, cluster: &mut Cluster, targets: &[Host]) -> anyhow::Result<Vec<String>> {
        let links = self.links(cluster, targets);
        let mut receivers: Vec<Host> = links.iter().map(|(_, to)| *to).collect();
        receivers.sort_unstable();
        receivers.dedup();
        // First, because reading the counters is slow, and would count as part of a recovery.
        cluster.net.cut(&links)?;
        for host in receivers {
            self.before.push((host, cluster.net.lost(host)?));
        }
        Ok(Vec::new())
    }

    fn stop(&mut self, cluster: &mut Cluster, _targets: &[Host]) -> anyhow::Result<Vec<String>> {
        cluster.net.heal()?;
        let mut lost = Vec::new();
        for (host, before) in &self.before {
            let during = cluster.net.lost(*host)?.saturating_sub(*before);
            if during > 0 {
                lost.push(format!("{during} lost on the way to {host}"));
            }
        }
        if self.fault.is_between_workers() && !lost.is_empty() {
            let history = cluster.job_details()?.map(|details| details.history).unwrap_or_default();
            let newest = history.into_iter().rev().find_map(|entry| entry.cause);
            lost.extend(newest.map(|cause| format!("the job's last failure: {}", cause.message)));
        }
        Ok(lost)
    }
}
