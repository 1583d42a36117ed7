//! Keeps the uploaded programs within their budget (`blob.total-size`), and deletes them on request.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tidemill_metrics::{disk_bytes, free_bytes};
use tidemill_model::id::BlobId;
use tidemill_model::status::{StoredProgram, StoredPrograms};
use tidemill_startup::block_on_disk;
use tokio::time::sleep;
use tonic::Status;

use super::disk_room::ENOUGH_BYTES;
use crate::engine::replicated::{ClusterState, UpkeepCommand};
use crate::runtime::clock::until_next;
use crate::runtime::leader::LeaderHandle;
use crate::runtime::raft::ReadIndexPolicy;
use crate::runtime::replicated_log::ReplicatedLog;
use crate::runtime::server::membership::processes::program_platform;
use crate::runtime::server::node::{Node, Replica};
use crate::runtime::server::refusal;

const INTERVAL: Duration = Duration::from_secs(1);

/// Time for which a program that no job has run is spared. Its submission may be under way.
const UPLOAD_GRACE: Duration = Duration::from_secs(600);

/// Age below which a deleted program's file stays. The same program may just have been uploaded again.
const FILE_GRACE: Duration = Duration::from_secs(5);

pub(crate) fn list(node: &Node, replica: &Replica) -> StoredPrograms {
    let budget = node.settings().blob_budget.or_else(|| Some(disk_bytes(&node.settings().dir)? / 2));
    StoredPrograms {
        programs: replica.log.state().read(ClusterState::programs),
        budget_bytes: budget.unwrap_or(u64::MAX),
    }
}

pub(crate) async fn delete(node: &Node, handle: &LeaderHandle, program: BlobId) -> Result<(), Status> {
    let action = format!("delete program {:.12}", program.to_string());
    handle
        .change_upkeep(&action, UpkeepCommand::DeleteProgram(program))
        .await
        .map_err(|error| node.refused_by_leader(&error))
}

/// Replicates and registers a blob that this leader has stored. Only executables must fit the budget: a job's results
/// are blobs too.
pub(crate) async fn register(
    node: &Node,
    replica: &Replica,
    handle: &LeaderHandle,
    blob: BlobId,
    size_bytes: u64,
) -> Result<(), Status> {
    let is_new = || replica.log.state().read(|state| !state.blobs.contains_key(&blob));
    if is_new() && program_platform(node, blob).await.is_some() {
        let stored = list(node, replica);
        let needed: u64 = stored.programs.iter().filter(|it| !is_spare(it, handle)).map(|it| it.size_bytes).sum();
        if needed + size_bytes > stored.budget_bytes && is_new() {
            node.blobs().remove(blob)?;
            return Err(refusal::user(format!(
                "cannot store the program: its {} MiB and the {} MiB in use exceed the budget of {} MiB; run `tidemill program \
                 delete --unused`, or raise blob.total-size",
                size_bytes >> 20,
                needed >> 20,
                stored.budget_bytes >> 20
            )));
        }
        // Other files may fill the disk before the programs fill their budget.
        let lacking = free_bytes(&node.settings().dir).map_or(0, |free| ENOUGH_BYTES.saturating_sub(free));
        let mut excess = (stored.size_bytes() + size_bytes).saturating_sub(stored.budget_bytes).max(lacking);
        for program in stored.programs {
            if excess > 0 && is_spare(&program, handle) && delete(node, handle, program.id).await.is_ok() {
                tracing::info!(blob = %program.id, name = program.name, "deleted an unused program to make room");
                excess = excess.saturating_sub(program.size_bytes);
            }
        }
    }
    let holders = node.replicate_blob(replica, blob).await?;
    handle.register_blob(blob, size_bytes, holders).await.map_err(|error| node.refused_by_leader(&error))?;
    node.seen_blobs.lock().await.insert(blob);
    Ok(())
}

fn is_spare(program: &StoredProgram, handle: &LeaderHandle) -> bool {
    program.needed_by.is_empty() && (!program.name.is_empty() || handle.age(program.last_used) > UPLOAD_GRACE)
}

/// Removes the files of blobs soon after their registration ends. The regular sweep would wait for an hour.
pub(crate) async fn remove_deleted_files(node: Arc<Node>, replica: Replica) {
    loop {
        sleep(until_next(INTERVAL)).await;
        let registered: BTreeSet<BlobId> = replica.log.state().read(|state| state.blobs.keys().copied().collect());
        let deleted: Vec<BlobId> = {
            let mut seen = node.seen_blobs.lock().await;
            seen.extend(&registered);
            seen.difference(&registered).copied().collect()
        };
        // An outdated state may lack a new registration.
        if deleted.is_empty() || replica.log.linearize_read(ReadIndexPolicy::Lease).await.is_err() {
            continue;
        }
        for blob in deleted.into_iter().filter(|blob| !replica.log.state().read(|state| state.blobs.contains_key(blob)))
        {
            // The sweep reports a lasting failure.
            drop(block_on_disk(|| node.blobs().remove_older(blob, FILE_GRACE)));
            if !node.blobs().contains(blob) {
                node.seen_blobs.lock().await.remove(&blob);
            }
        }
    }
}
