//! Marks the cluster's default checkpoint folder, so that task managers check their mount also between jobs.
//!
//! A job without checkpoints has no folder of its own. On a machine without the mount, it would end well, with its output
//! on that machine's own disk. So the cluster keeps a folder that is named like a job's, by the cluster's id.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join;
use tidemill_model::health::CheckSubject;
use tidemill_model::id::JobId;
use tidemill_storage::CheckpointStorage;
use tokio::time::{sleep, timeout};

use super::machine_alarms::ClusterSurvey;
use crate::runtime::server::node::{Node, Replica};
use crate::runtime::server::submit::folder_claim::{FolderClaim, Sighting};

/// Time after which the leader looks for the owner file again, in case it was deleted or could not be written.
const RENEWAL: Duration = Duration::from_secs(5);

/// Time after which task managers check the folder although marking it still hangs. Marking takes several syncs
/// and calls, and a check before its end would report a missing mount.
const MARKING_TIME: Duration = Duration::from_secs(10);

pub(crate) async fn mark_default_folder(node: Arc<Node>, replica: Replica) {
    let Some(directory) = node.settings().leader.default_folder.clone() else { return };
    let folder = FolderClaim { replica: replica.clone(), directory, job: JobId(replica.cluster.0) };
    let mut leader = replica.leader.clone();
    loop {
        let leads = leader.borrow_and_update().is_some();
        let tending = async {
            loop {
                let voters = replica.log.voters();
                tend(&node, &folder, leads).await;
                // A new voter may be the first to see the file.
                let voters_change = async {
                    while replica.log.voters() == voters {
                        sleep(node.settings().checks.interval / 4).await;
                    }
                };
                let _unchanged = timeout(RENEWAL, voters_change).await;
            }
        };
        let giving_up = async {
            if leads {
                sleep(MARKING_TIME).await;
                note_sharing(&node, false);
            }
        };
        tokio::select! {
            changed = leader.changed() => if changed.is_err() {
                return;
            },
            _ = join(tending, giving_up) => {}
        }
    }
}

/// A follower only learns whether the folder is shared, so that it knows as a new leader.
async fn tend(node: &Node, folder: &FolderClaim, leads: bool) {
    if !leads && is_shared(node) {
        return;
    }
    if folder.ask_followers().await == Sighting::Seen {
        note_sharing(node, true);
    } else if leads {
        if let Err(reason) = folder.claim().await {
            // The task managers' checks raise the alarm.
            tracing::debug!(reason, "cannot mark the default checkpoint folder");
        }
        note_sharing(node, folder.ask_followers().await == Sighting::Seen);
    }
}

/// A sighting is never withdrawn.
fn note_sharing(node: &Node, is_seen: bool) {
    node.health.shares_default_folder.send_modify(|known| *known = (*known).max(Some(is_seen)));
}

fn is_shared(node: &Node) -> bool {
    *node.health.shares_default_folder.borrow() == Some(true)
}

/// Returns the folder once task managers should check it. Jobs wait for their verdicts, and so start only after the
/// task managers know the landmark.
pub(crate) fn folder_to_check(node: &Node) -> Option<String> {
    node.settings().leader.default_folder.clone().filter(|_| node.health.shares_default_folder.borrow().is_some())
}

/// Returns the owner file's path once another server has seen that file. Sinks look for it before they write beside it.
pub(crate) fn landmark(node: &Node, replica: &Replica, survey: &ClusterSurvey) -> Option<String> {
    let directory = node.settings().leader.default_folder.as_ref()?;
    if survey.task_managers.iter().any(|known| known.health.passes(&CheckSubject::Folder(directory.clone()))) {
        note_sharing(node, true);
    }
    let file = CheckpointStorage::owner_file(directory, JobId(replica.cluster.0))?;
    is_shared(node).then(|| file.display().to_string())
}
