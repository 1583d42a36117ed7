//! Stores a program whose hash is not known beforehand.

use std::io::{self, SeekFrom};
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, StreamExt, TryStreamExt};
use tidemill_model::id::BlobId;
use tidemill_security::Sha256;
use tidemill_startup::block_on_disk;
use tokio::fs::File;
use tokio::io::{AsyncReadExt, AsyncSeekExt, AsyncWriteExt};
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tonic::Status;
use uuid::Uuid;

use crate::runtime::server::node::Node;
use crate::runtime::server::refusal::{internal, user};

pub(crate) const STALL_TIMEOUT: Duration = Duration::from_secs(30);
pub(crate) const CHUNK_BYTES: u64 = 1 << 20;

/// Bounds the temporary files, each of up to `blob.max-size`.
static UPLOADS: Semaphore = Semaphore::const_new(4);

/// A program in this coordinator's blob store. The sweep removes it unless it is registered.
pub(crate) struct LocalProgram {
    pub(crate) blob: BlobId,
    pub(crate) size_bytes: u64,
}

/// Stores a program of at least `announced_bytes`. A nameless file holds it first, because the blob store needs the hash
/// beforehand.
pub(crate) async fn receive<E>(
    node: &Node,
    pieces: impl Stream<Item = Result<Bytes, E>>,
    announced_bytes: u64,
) -> Result<LocalProgram, Status> {
    node.initialized()?;
    let limit = node.settings().blob_size_max;
    let check_size = |size: u64| {
        let refusal = || format!("cannot store the program: its size exceeds {limit} bytes; raise blob.max-size");
        if size > limit { Err(user(refusal())) } else { Ok(()) }
    };
    check_size(announced_bytes)?;
    let _permit = UPLOADS.acquire().await;
    let disk = |error: io::Error| internal(format!("cannot store the program: {error}; check this coordinator's disk"));
    let path = node.settings().dir.join(format!("upload-{}", Uuid::new_v4().simple()));
    // Without an `await` between these calls, a cancelled request leaves no file.
    let mut file = File::from_std(block_on_disk(|| std::fs::File::create_new(&path)).map_err(disk)?);
    block_on_disk(|| std::fs::remove_file(&path)).map_err(disk)?;

    let incomplete = || user("cannot store the program: the upload has broken off; try again");
    let mut pieces = pin!(pieces.map_err(drop));
    let mut hash = Sha256::default();
    let mut size_bytes = 0;
    while let Some(piece) = timeout(STALL_TIMEOUT, pieces.next()).await.map_err(|_| incomplete())? {
        let piece = piece.map_err(|()| incomplete())?;
        size_bytes += piece.len() as u64;
        check_size(size_bytes)?;
        hash.update(&piece);
        file.write_all(&piece).await.map_err(disk)?;
    }
    if size_bytes == 0 {
        return Err(user("cannot store the program: the request has no body; send the executable's bytes"));
    }
    let blob = BlobId(hash.finish());
    if !node.blobs().renew(blob) {
        file.flush().await.map_err(disk)?;
        file.seek(SeekFrom::Start(0)).await.map_err(disk)?;
        let mut writer = node.blobs().begin(blob).await?;
        let mut piece = Vec::new();
        while (&mut file).take(CHUNK_BYTES).read_to_end(&mut piece).await.map_err(disk)? > 0 {
            writer.write(std::mem::take(&mut piece).into()).await?;
        }
        writer.finish().await?;
    }
    Ok(LocalProgram { blob, size_bytes })
}
