//! Power loss of the shared store, which loses unsynced checkpoints and output. The target task managers die too, as if
//! in the same rack, and restart when the fault ends.

use anyhow::anyhow;

use super::injector::Nemesis;
use crate::cluster::Cluster;
use crate::disk::Disk;
use crate::host::Host;

pub(super) struct StoragePowerLossNemesis;

fn store(cluster: &mut Cluster) -> anyhow::Result<&mut Disk> {
    cluster.store.as_mut().map_err(|missing| anyhow!("find the disk that all hosts share: {missing}"))
}

impl Nemesis for StoragePowerLossNemesis {
    fn missing(&self, cluster: &Cluster) -> Option<String> {
        cluster.store.as_ref().err().cloned()
    }

    fn start(&mut self, cluster: &mut Cluster, targets: &[Host]) -> anyhow::Result<Vec<String>> {
        // Cuts the disk first. Sinks and checkpoint writers briefly see I/O errors and must not report success.
        store(cluster)?.cut_power()?;
        let mut evidence = vec!["the disk that all hosts share cannot be written".to_owned()];
        for host in targets {
            evidence.push(format!("{host}: {}", cluster.kill_all(*host)?));
        }
        store(cluster)?.unmount()?;
        Ok(evidence)
    }

    fn stop(&mut self, cluster: &mut Cluster, targets: &[Host]) -> anyhow::Result<Vec<String>> {
        let store = store(cluster)?;
        store.mount()?;
        let lost = store.loss()?;
        for host in targets.iter().filter(|host| cluster.process(**host).is_none()).collect::<Vec<_>>() {
            cluster.start(*host)?;
        }
        Ok(vec![lost])
    }
}
