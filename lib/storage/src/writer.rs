//! The writer of checkpoint files.

use bytes::Bytes;

use super::Error;
use super::local_copy::LocalCopyWriter;
use super::store::{StoreFailure, Upload};

/// Writer of a file that becomes visible when finished. Dropping an unfinished writer discards the file.
pub struct StateWriter {
    upload: Upload,
    /// `None`: no local copy is written.
    copy: Option<LocalCopyWriter>,
    position: u64,
    /// File name for messages.
    file: String,
}

impl StateWriter {
    pub(super) fn new(upload: Upload, copy: Option<LocalCopyWriter>, file: String) -> Self {
        Self { upload, copy, position: 0, file }
    }

    /// Returns the number of bytes written.
    pub fn position(&self) -> u64 {
        self.position
    }

    /// Appends bytes, waiting while too much data is in flight.
    ///
    /// # Errors
    /// The store fails; the file will not become visible.
    pub async fn write(&mut self, bytes: Bytes) -> Result<(), Error> {
        self.position += u64::try_from(bytes.len()).unwrap_or(u64::MAX);
        if let Some(copy) = &mut self.copy {
            copy.write(&bytes);
        }
        self.upload.write(bytes).await.map_err(|refusal| refused(&self.file, refusal))
    }

    /// Makes the file durable and visible, and returns its length in bytes.
    ///
    /// # Errors
    /// The store fails; the caller must treat the file as not written.
    pub async fn finish(self) -> Result<u64, Error> {
        self.upload.finish().await.map_err(|refusal| refused(&self.file, refusal))?;
        self.copy.into_iter().for_each(LocalCopyWriter::finish);
        Ok(self.position)
    }
}

fn refused(file: &str, refusal: StoreFailure) -> Error {
    Error::store("write", file, refusal)
}
