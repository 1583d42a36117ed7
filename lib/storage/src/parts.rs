//! Concurrent multipart uploads whose part size grows with the object.

use bytes::Bytes;
use object_store::{MultipartUpload, PutPayload, Result};
use tokio::task::JoinSet;

/// Initial part size. Buckets require at least 5 MiB, and some require equal sizes for all parts but the last.
pub(super) const PART_BYTES: usize = 8 * 1024 * 1024;

/// Memory limit for parts in flight, excluding the part being collected. A single part may exceed the limit.
const UNDER_WAY_BYTES: usize = 4 * PART_BYTES;

/// Number of parts (42 GB) before the part size grows. An object has at most 10,000 parts.
const EQUAL_PARTS: usize = 5000;

/// The part size grows by [`PART_BYTES`] over this many parts, so the largest object (5 TB) fits.
const GROWTH: usize = 20;

fn part_bytes(number: usize) -> usize {
    PART_BYTES + PART_BYTES * number.saturating_sub(EQUAL_PARTS) / GROWTH
}

pub(super) struct MultipartWriter {
    upload: Box<dyn MultipartUpload>,
    size: fn(usize) -> usize,
    number: usize,
    held: Vec<Bytes>,
    held_bytes: usize,
    under_way: JoinSet<Result<()>>,
}

impl MultipartWriter {
    pub(super) fn new(upload: Box<dyn MultipartUpload>) -> Self {
        Self::sized(upload, part_bytes)
    }

    fn sized(upload: Box<dyn MultipartUpload>, size: fn(usize) -> usize) -> Self {
        Self { upload, size, number: 0, held: Vec::new(), held_bytes: 0, under_way: JoinSet::new() }
    }

    /// Appends bytes, waiting while too many parts are in flight.
    pub(super) async fn write(&mut self, mut bytes: Bytes) -> Result<()> {
        while self.held_bytes + bytes.len() >= (self.size)(self.number) {
            let rest = bytes.split_off((self.size)(self.number) - self.held_bytes);
            self.hold(bytes);
            self.send().await?;
            bytes = rest;
        }
        self.hold(bytes);
        Ok(())
    }

    fn hold(&mut self, bytes: Bytes) {
        self.held_bytes += bytes.len();
        self.held.push(bytes);
    }

    async fn send(&mut self) -> Result<()> {
        let parts_max = (UNDER_WAY_BYTES / (self.size)(self.number)).max(1);
        self.wait_for_fewer_than(parts_max).await?;
        let payload: PutPayload = std::mem::take(&mut self.held).into_iter().collect();
        self.under_way.spawn(self.upload.put_part(payload));
        self.number += 1;
        self.held_bytes = 0;
        Ok(())
    }

    async fn wait_for_fewer_than(&mut self, parts: usize) -> Result<()> {
        while self.under_way.len() >= parts {
            match self.under_way.join_next().await {
                Some(sent) => sent.unwrap_or_else(|panic| std::panic::resume_unwind(panic.into_panic()))?,
                None => break,
            }
        }
        Ok(())
    }

    /// Completes the upload, which makes the object visible.
    pub(super) async fn finish(&mut self) -> Result<()> {
        if self.held_bytes > 0 {
            self.send().await?;
        }
        self.wait_for_fewer_than(1).await?;
        self.upload.complete().await.map(drop)
    }

    /// Aborts the upload, which discards the uploaded parts.
    pub(super) async fn abort(mut self) -> Result<()> {
        self.under_way.shutdown().await;
        self.upload.abort().await
    }
}

#[cfg(test)]
mod tests {
    use object_store::ObjectStoreExt;
    use object_store::memory::InMemory;
    use object_store::path::Path;

    use super::*;

    #[test]
    fn five_terabytes_fit_within_the_multipart_part_limit() {
        let all: usize = (0..10_000).map(part_bytes).sum();
        assert!(all >= 5_000_000_000_000, "only {all} bytes");
        let first = part_bytes(0);
        let last = part_bytes(9_999);
        assert!(first >= 5 << 20 && last <= 5 << 30, "{first} to {last} bytes");
    }

    #[tokio::test]
    async fn multipart_upload_with_growing_part_sizes_round_trips() {
        let store = InMemory::new();
        let path = Path::from("a");
        let all: Vec<u8> = (0..=250).cycle().take(10_000).collect();
        for piece in [1, 7, 1000, 10_000] {
            let mut parts = MultipartWriter::sized(store.put_multipart(&path).await.unwrap(), |number| 3 + number);
            for bytes in all.chunks(piece) {
                parts.write(Bytes::copy_from_slice(bytes)).await.unwrap();
            }
            parts.finish().await.unwrap();
            assert!(parts.number > 100, "{} parts", parts.number);
            assert!(store.get(&path).await.unwrap().bytes().await.unwrap() == all, "it differs");
        }
    }
}
