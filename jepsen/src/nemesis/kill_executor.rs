//! Sends SIGKILL to executors. Their task manager survives and starts new executors on the next deployment.

use rustix::process::Signal;

use super::injector::Nemesis;
use crate::cluster::Cluster;
use crate::host::Host;

pub(super) struct KillExecutorNemesis;

impl Nemesis for KillExecutorNemesis {
    fn start(&mut self, cluster: &mut Cluster, targets: &[Host]) -> anyhow::Result<Vec<String>> {
        // All are found first, because the first kill ends some of the others.
        let mut executors = Vec::new();
        for target in targets {
            let (host, found) = cluster.executors(*target)?;
            executors.extend(found.into_iter().map(|executor| (host, executor)));
        }
        executors.iter().for_each(|(_, executor)| executor.signal(Signal::KILL));
        let mut killed = Vec::new();
        for (host, executor) in executors {
            executor.until_state(None)?;
            killed.push(format!("executor {} on {host} is gone", executor.id));
        }
        Ok(killed)
    }

    fn stop(&mut self, _cluster: &mut Cluster, _targets: &[Host]) -> anyhow::Result<Vec<String>> {
        Ok(Vec::new())
    }
}
