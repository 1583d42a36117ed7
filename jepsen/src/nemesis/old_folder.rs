//! Restores a coordinator's data directory from an old copy. The coordinator must detect this and stop. The nemesis
//! then replaces the member using an empty directory, as an operator would.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail};
use tidemill::job_client::ClusterStatus;
use tidemill_model::id::NodeId;

use super::injector::Nemesis;
use super::kill::KillNemesis;
use crate::cluster::Cluster;
use crate::host::Host;

const REPLACE_LIMIT: Duration = Duration::from_secs(60);

/// Root entry that belongs to ext4 rather than to the coordinator.
const OF_FILE_SYSTEM: &str = "lost+found";

pub(super) struct StaleDataDirNemesis;

impl Nemesis for StaleDataDirNemesis {
    fn start(&mut self, cluster: &mut Cluster, targets: &[Host]) -> anyhow::Result<Vec<String>> {
        let evidence = KillNemesis.start(cluster, targets)?;
        let reached = cluster.leader_status()?.applied_index;
        for host in targets {
            copy(&cluster.data(*host), &kept(cluster, *host)).with_context(|| format!("copy the folder of {host}"))?;
        }
        KillNemesis.stop(cluster, targets)?;
        // The copy is stale only once the coordinator has acknowledged newer entries.
        for host in targets {
            ask(cluster, *host, "goes on", |status| (status.applied_index > reached).then_some(()))?;
        }
        Ok(evidence)
    }

    fn stop(&mut self, cluster: &mut Cluster, targets: &[Host]) -> anyhow::Result<Vec<String>> {
        let mut evidence = KillNemesis.start(cluster, targets)?;
        for host in targets {
            let folder = cluster.data(*host);
            let kept = kept(cluster, *host);
            if !kept.exists() {
                bail!("cannot roll back the data directory of {host}: no earlier copy exists");
            }
            empty(&folder)
                .and_then(|()| copy(&kept, &folder))
                .with_context(|| format!("put back {}", folder.display()))?;
            fs::remove_dir_all(&kept).with_context(|| format!("remove {}", kept.display()))?;
            cluster.start(*host)?;
            evidence.push(format!("{host} has its old folder, and says: {}", objection(cluster, *host)?));
            let old = member(cluster, *host)?;
            KillNemesis.start(cluster, &[*host])?;
            empty(&folder).with_context(|| format!("empty {}", folder.display()))?;
            cluster.start(*host)?;
            replace(cluster, *host, old)?;
        }
        Ok(evidence)
    }
}

fn kept(cluster: &Cluster, host: Host) -> PathBuf {
    cluster.data(host).with_extension("old")
}

/// Waits for the alarm with which the coordinator refuses its old directory.
fn objection(cluster: &mut Cluster, host: Host) -> anyhow::Result<String> {
    ask(cluster, host, "refuses its old folder", |status| {
        status.alarms.iter().find(|alarm| alarm.contains("tidemill cluster replace")).cloned()
    })
}

/// Polls a coordinator's status until `look` returns a value.
fn ask<T>(
    cluster: &mut Cluster,
    host: Host,
    what: &str,
    look: impl Fn(&ClusterStatus) -> Option<T>,
) -> anyhow::Result<T> {
    let address = cluster.addresses().remove(&host).with_context(|| format!("find {host}"))?;
    cluster.until(&format!("{host} {what}"), |cluster| {
        let client = cluster.client_of(vec![address.clone()]);
        let answers = cluster.clients.run(async move { client.cluster_status().await })?;
        Ok(answers.into_iter().find_map(|(_, answer)| look(&answer.ok()?)))
    })
}

/// Replaces the member `old` with the emptied coordinator, retrying until that coordinator answers.
fn replace(cluster: &mut Cluster, host: Host, old: NodeId) -> anyhow::Result<()> {
    let address = cluster.raft_address(host);
    cluster.until(&format!("{host} is replaced"), |cluster| {
        let client = cluster.client(REPLACE_LIMIT);
        let address = address.clone();
        let replaced = cluster.clients.run(async move { client.replace_member(&old.to_string(), &address).await })?;
        // The replacement may succeed even if its response is lost.
        let gone = || cluster.leader_status().is_ok_and(|status| status.nodes.iter().all(|node| node.id != old));
        Ok((replaced.is_ok() || gone()).then_some(()))
    })
}

pub(super) fn member(cluster: &Cluster, host: Host) -> anyhow::Result<NodeId> {
    let name = host.to_string();
    let nodes = cluster.leader_status()?.nodes;
    let found = nodes.into_iter().find(|node| node.name == name);
    found.map(|node| node.id).with_context(|| format!("find {host} among the members"))
}

fn copy(from: &Path, to: &Path) -> anyhow::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let path = entry.path();
        let copied = to.join(entry.file_name());
        if entry.file_name() == OF_FILE_SYSTEM {
            continue;
        }
        if path.is_dir() {
            copy(&path, &copied)?;
        } else {
            fs::copy(&path, &copied).with_context(|| format!("copy {}", path.display()))?;
        }
    }
    Ok(())
}

pub(super) fn empty(folder: &Path) -> anyhow::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        if entry.file_name() == OF_FILE_SYSTEM {
            continue;
        }
        if entry.path().is_dir() { fs::remove_dir_all(entry.path())? } else { fs::remove_file(entry.path())? }
    }
    Ok(())
}
