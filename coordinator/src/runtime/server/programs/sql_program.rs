//! Stores the installed SQL program like an uploaded one. The coordinator never runs it.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use tidemill_model::id::BlobId;
use tidemill_model::job_request::SQL_PROGRAM;
use tokio::fs::File;
use tokio::io::AsyncReadExt;
use tonic::Status;

use super::budget;
use super::upload::{CHUNK_BYTES, receive};
use crate::runtime::replicated_log::ReplicatedLog;
use crate::runtime::server::node::Node;
use crate::runtime::server::refusal;
use crate::runtime::spawn::spawn;

/// Returns the SQL program's blob, and stores it first if the cluster lacks it.
pub(crate) async fn stored(node: &Arc<Node>) -> Result<BlobId, Status> {
    let node = Arc::clone(node);
    // An impatient caller must not make the next one begin the copy anew.
    spawn("store-sql-program", async move { store(&node).await }).await.map_err(refusal::failed)?
}

async fn store(node: &Node) -> Result<BlobId, Status> {
    let mut known = node.sql_program.lock().await;
    let (replica, handle) = node.leading()?;
    let beside = || std::env::current_exe().unwrap_or_default().with_file_name(SQL_PROGRAM);
    let path = node.settings().planning.sql_program.clone().unwrap_or_else(beside);
    let unreadable = |error: io::Error| {
        refusal::user(format!(
            "cannot submit a script: coordinator {} cannot read {}: {error}; install {SQL_PROGRAM} on every coordinator, \
             or set coordinator.sql-program",
            node.own().name,
            path.display()
        ))
    };
    let file = File::open(&path).await.map_err(unreadable)?;
    let metadata = file.metadata().await.map_err(unreadable)?;
    let modified = metadata.modified().map_err(unreadable)?;
    if let Some((time, blob)) = *known
        && time == modified
        && replica.log.state().read(|state| state.blobs.contains_key(&blob))
    {
        return Ok(blob);
    }
    let pieces = futures::stream::try_unfold(file, |mut file| async move {
        let mut piece = Vec::new();
        let length = (&mut file).take(CHUNK_BYTES).read_to_end(&mut piece).await?;
        io::Result::Ok((length > 0).then(|| (Bytes::from(piece), file)))
    });
    let program = receive(node, pieces, metadata.len()).await?;
    budget::register(node, &replica, &handle, program.blob, program.size_bytes).await?;
    *known = Some((modified, program.blob));
    Ok(program.blob)
}
