//! Starts a second task manager with a duplicate name, as a copied configuration would. The newer process holds the
//! name until the fault ends, and the leader notifies the older process.

use anyhow::Context;

use super::injector::Nemesis;
use crate::cluster::Cluster;
use crate::host::Host;
use crate::process::Process;

/// Fragment of the leader's message to the older task manager.
const TOLD: &str = "like this one";

#[derive(Default)]
pub(super) struct DuplicateNameNemesis {
    newer: Vec<Process>,
}

impl Nemesis for DuplicateNameNemesis {
    fn start(&mut self, cluster: &mut Cluster, targets: &[Host]) -> anyhow::Result<Vec<String>> {
        let mut evidence = Vec::new();
        for host in targets {
            let newer = cluster.start_second(*host)?;
            let id = newer.id;
            self.newer.push(newer);
            cluster.until_registered(*host, id)?;
            let line = cluster.until(&format!("the older one on {host} is told"), |cluster| {
                let older = cluster.process(*host).with_context(|| format!("find the older one on {host}"))?;
                Ok(cluster.log(older)?.lines().find(|line| line.contains(TOLD)).map(str::to_owned))
            })?;
            evidence.push(format!("process {id} is registered as {host}, and the older one says: {line}"));
        }
        Ok(evidence)
    }

    fn stop(&mut self, cluster: &mut Cluster, targets: &[Host]) -> anyhow::Result<Vec<String>> {
        for mut newer in self.newer.drain(..) {
            newer.kill()?;
        }
        for host in targets {
            let older = cluster.process(*host).with_context(|| format!("find the older one on {host}"))?.id;
            cluster.until_registered(*host, older)?;
        }
        Ok(Vec::new())
    }
}
