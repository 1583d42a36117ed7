//! Tests of storing, reading and removing blobs.

use futures::TryStreamExt;
use sha2::{Digest, Sha256};

use super::*;

fn id(bytes: &[u8]) -> BlobId {
    BlobId(Sha256::digest(bytes).into())
}

async fn put(store: &BlobStore, blob: BlobId, bytes: &[u8]) -> Result<u64, Error> {
    let mut writer = store.begin(blob).await?;
    for piece in bytes.chunks(3) {
        writer.write(Bytes::copy_from_slice(piece)).await?;
    }
    writer.finish().await
}

async fn get(store: &BlobStore, blob: BlobId) -> Result<Vec<u8>, Error> {
    let pieces = store.read(blob)?.expect("it is here");
    Ok(pieces.try_collect::<Vec<_>>().await?.concat())
}

fn files(dir: &tempfile::TempDir) -> usize {
    fs::read_dir(dir.path()).expect("readable").count()
}

#[tokio::test]
async fn a_blob_comes_back_as_it_was_stored() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let store = BlobStore::open(dir.path(), 100).expect("an empty folder");
    let blob = id(b"hello blob");
    assert_eq!(put(&store, blob, b"hello blob").await.expect("fits"), 10);
    assert_eq!(get(&store, blob).await.expect("sound"), b"hello blob");
    assert_eq!(store.list().expect("readable"), [blob]);
    store.remove(blob).expect("removable");
    assert!(!store.contains(blob));
    assert!(store.read(blob).expect("readable").is_none());
}

#[tokio::test]
async fn an_old_blob_is_removed_unless_it_was_renewed() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let store = BlobStore::open(dir.path(), 100).expect("an empty folder");
    let blob = id(b"hello blob");
    let hour = Duration::from_secs(3600);
    put(&store, blob, b"hello blob").await.expect("fits");
    let file = File::open(dir.path().join(blob.to_string())).expect("it is there");
    let age = || file.set_modified(SystemTime::UNIX_EPOCH).expect("its owner may");
    age();
    assert!(store.renew(blob));
    assert!(!store.remove_older(blob, hour).expect("readable"));
    age();
    assert!(store.remove_older(blob, hour).expect("readable"));
    assert!(!store.renew(blob), "it is gone");
}

#[tokio::test]
async fn corrupt_and_oversized_uploads_leave_no_file() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let store = BlobStore::open(dir.path(), 8).expect("an empty folder");
    assert!(matches!(put(&store, id(b"other"), b"bytes").await, Err(Error::Hash { .. })));
    assert!(matches!(put(&store, id(b"123456789"), b"123456789").await, Err(Error::TooLarge { limit: 8, .. })));
    assert_eq!(files(&dir), 0);
}

#[tokio::test]
async fn a_damaged_file_is_found_when_it_is_read_and_removed() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let store = BlobStore::open(dir.path(), 100).expect("an empty folder");
    let blob = id(b"hello blob");
    let reopen = || BlobStore::open(dir.path(), 100).expect("a folder");
    let after_a_read = reopen();
    for reader in [&store, &reopen(), &after_a_read] {
        put(&store, blob, b"hello blob").await.expect("fits");
        assert_eq!(get(&after_a_read, blob).await.expect("sound"), b"hello blob");
        fs::write(dir.path().join(blob.to_string()), b"hello blub").expect("writable");
        assert!(matches!(get(reader, blob).await, Err(Error::Damaged { .. })));
        assert!(!reader.contains(blob));
    }
}

#[tokio::test]
async fn an_interrupted_upload_is_removed_at_the_next_start() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    fs::write(dir.path().join("upload-1"), b"half").expect("writable");
    BlobStore::open(dir.path(), 100).expect("an empty folder");
    assert_eq!(files(&dir), 0);
}
