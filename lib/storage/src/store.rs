//! Storage backends: a file system folder, or a bucket with the feature `s3`.

use std::error;
use std::ops::Range;

use bytes::Bytes;

#[cfg(feature = "s3")]
use super::bucket::{Bucket, BucketUpload};
use super::files::Folder;
use super::staged::StagedUpload;

/// Handle to a folder tree. Cheap to clone. Callers pass validated relative paths.
#[derive(Clone)]
pub(super) enum FolderOrBucket {
    Folder(Folder),
    #[cfg(feature = "s3")]
    Bucket(Bucket),
}

#[derive(Debug, thiserror::Error)]
pub(super) enum StoreFailure {
    #[error("there is no such file")]
    Missing,
    #[error("{reason}")]
    Other {
        reason: Box<dyn error::Error + Send + Sync>,
        /// Whether the error is permanent.
        lasting: bool,
    },
}

impl StoreFailure {
    /// Creates a transient error.
    pub(super) fn passing(reason: impl Into<Box<dyn error::Error + Send + Sync>>) -> Self {
        Self::Other { reason: reason.into(), lasting: false }
    }
}

impl FolderOrBucket {
    pub(super) fn folder(&self, name: &str) -> Self {
        match self {
            Self::Folder(folder) => Self::Folder(folder.folder(name)),
            #[cfg(feature = "s3")]
            Self::Bucket(bucket) => Self::Bucket(bucket.folder(name)),
        }
    }

    /// Returns the parent folder, or `None` at the root.
    pub(super) fn above(&self) -> Option<Self> {
        match self {
            Self::Folder(folder) => folder.above().map(Self::Folder),
            #[cfg(feature = "s3")]
            Self::Bucket(bucket) => bucket.above().map(Self::Bucket),
        }
    }

    /// Creates a file that becomes visible when the upload finishes.
    pub(super) async fn create(&self, path: &str) -> Result<Upload, StoreFailure> {
        match self {
            Self::Folder(folder) => folder.create(path).await.map(Upload::Staged),
            #[cfg(feature = "s3")]
            Self::Bucket(bucket) => Ok(Upload::Bucket(bucket.create(path))),
        }
    }

    /// Reads a range, stopping at the end of the file.
    pub(super) async fn read_range(&self, path: &str, range: Range<u64>) -> Result<Bytes, StoreFailure> {
        match self {
            Self::Folder(folder) => folder.read(path, range).await,
            #[cfg(feature = "s3")]
            Self::Bucket(bucket) => bucket.read_range(path, range).await,
        }
    }

    pub(super) async fn read(&self, path: &str) -> Result<Bytes, StoreFailure> {
        match self {
            Self::Folder(folder) => folder.read(path, 0..u64::MAX).await,
            #[cfg(feature = "s3")]
            Self::Bucket(bucket) => bucket.read(path).await,
        }
    }

    /// Returns a file's size in bytes.
    pub(super) async fn size(&self, path: &str) -> Result<u64, StoreFailure> {
        match self {
            Self::Folder(folder) => folder.size(path).await,
            #[cfg(feature = "s3")]
            Self::Bucket(bucket) => bucket.size(path).await,
        }
    }

    /// Lists finished files with their sizes in bytes.
    pub(super) async fn list(&self) -> Result<Vec<(String, u64)>, StoreFailure> {
        match self {
            Self::Folder(folder) => folder.finished().await,
            #[cfg(feature = "s3")]
            Self::Bucket(bucket) => bucket.list().await,
        }
    }

    /// Lists files that are being written or were abandoned. Always empty for a bucket.
    pub(super) async fn list_unfinished(&self) -> Result<Vec<String>, StoreFailure> {
        match self {
            Self::Folder(folder) => folder.unfinished().await,
            #[cfg(feature = "s3")]
            Self::Bucket(_) => Ok(Vec::new()),
        }
    }

    /// Deletes files and any folders left empty. An error carries the path that failed.
    pub(super) async fn delete(&self, paths: &[String]) -> Result<(), (String, StoreFailure)> {
        match self {
            Self::Folder(folder) => folder.delete(paths).await,
            #[cfg(feature = "s3")]
            Self::Bucket(bucket) => bucket.delete(paths).await,
        }
    }

    /// Deletes a file but keeps its folder.
    pub(super) async fn delete_file(&self, path: &str) -> Result<(), StoreFailure> {
        match self {
            Self::Folder(folder) => folder.delete_file(path).await,
            #[cfg(feature = "s3")]
            Self::Bucket(bucket) => bucket.delete(&[path.to_owned()]).await.map_err(|(_, refusal)| refusal),
        }
    }

    /// Deletes the folder and its contents.
    pub(super) async fn delete_all(&self) -> Result<(), StoreFailure> {
        match self {
            Self::Folder(folder) => folder.delete_all().await,
            #[cfg(feature = "s3")]
            Self::Bucket(bucket) => bucket.delete_all().await,
        }
    }
}

/// A file being written. Dropping an unfinished upload discards the file.
pub(super) enum Upload {
    Staged(StagedUpload),
    #[cfg(feature = "s3")]
    Bucket(BucketUpload),
}

impl Upload {
    /// Appends bytes, waiting while too much data is in flight.
    pub(super) async fn write(&mut self, bytes: Bytes) -> Result<(), StoreFailure> {
        match self {
            Self::Staged(upload) => upload.write(bytes).await,
            #[cfg(feature = "s3")]
            Self::Bucket(upload) => upload.write(bytes).await,
        }
    }

    /// Makes the file durable and visible.
    pub(super) async fn finish(self) -> Result<(), StoreFailure> {
        match self {
            Self::Staged(upload) => upload.finish().await,
            #[cfg(feature = "s3")]
            Self::Bucket(upload) => upload.finish().await,
        }
    }
}
