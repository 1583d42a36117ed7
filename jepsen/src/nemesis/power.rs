//! Power loss: disks lose unsynced data, and all processes on the hosts die. Power returns when the fault ends.

use anyhow::{Context, bail};

use super::injector::Nemesis;
use crate::cluster::Cluster;
use crate::host::Host;

pub(super) struct PowerLossNemesis;

impl Nemesis for PowerLossNemesis {
    fn missing(&self, cluster: &Cluster) -> Option<String> {
        cluster.disks.as_ref().err().cloned()
    }

    fn start(&mut self, cluster: &mut Cluster, targets: &[Host]) -> anyhow::Result<Vec<String>> {
        for host in targets {
            // A server that is still down from an earlier fault must not count as killed by this fault.
            if let Some(end) = cluster.exited(*host)? {
                bail!("cannot simulate power loss on {host}: its process has exited: {end}");
            }
        }
        // Cuts all disks before killing any process. In between, servers see I/O errors and must not report success.
        for host in targets {
            cluster.disk(*host)?.cut_power()?;
        }
        let mut killed = Vec::new();
        for host in targets {
            let end = cluster.kill_all(*host).with_context(|| format!("cut the power of {host}"))?;
            killed.push(format!("{host}: its disk cannot be written, {end}"));
        }
        for host in targets {
            cluster.disk(*host)?.unmount()?;
        }
        Ok(killed)
    }

    fn stop(&mut self, cluster: &mut Cluster, targets: &[Host]) -> anyhow::Result<Vec<String>> {
        let mut lost = Vec::new();
        for host in targets {
            let disk = cluster.disk(*host)?;
            disk.mount()?;
            lost.push(format!("{host}: {}", disk.loss()?));
        }
        for host in targets {
            if cluster.process(*host).is_none() {
                cluster.start(*host)?;
            }
        }
        Ok(lost)
    }
}
