//! The local files for pieces that do not fit into memory.

use std::fs::{self, File};
use std::io::{self, Seek, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::sync::Arc;

use crate::checkpoint::LocalFileRange;

/// One file without a name per checkpoint interval.
///
/// While pieces keep overflowing, an interval overwrites a file whose pieces are all gone. The kernel then needs no new
/// pages for it.
pub(super) struct SpillFiles {
    folder: PathBuf,
    /// The current interval's file. `None` while its pieces fit into memory.
    current: Option<Arc<File>>,
    earlier: Vec<Arc<File>>,
}

impl SpillFiles {
    pub(super) fn new(folder: PathBuf) -> Self {
        Self { folder, current: None, earlier: Vec::new() }
    }

    pub(super) fn write(&mut self, staged: &[u8]) -> Result<LocalFileRange, String> {
        self.append(staged).map_err(|error| {
            let folder = self.folder.display();
            format!("cannot stage records in {folder}: {error}; make room there, or take checkpoints more often")
        })
    }

    pub(super) fn end_interval(&mut self) {
        match self.current.take() {
            Some(file) => self.earlier.push(file),
            None => self.earlier.clear(),
        }
    }

    fn append(&mut self, staged: &[u8]) -> io::Result<LocalFileRange> {
        let mut file = self.current.take().map_or_else(|| self.open(), Ok)?;
        let offset = file.stream_position()?;
        file.write_all(staged)?;
        self.current = Some(Arc::clone(&file));
        Ok(LocalFileRange::Disk { file, offset, length: staged.len() })
    }

    /// Returns an unused file, and closes the other unused files.
    fn open(&mut self) -> io::Result<Arc<File>> {
        if let Some(mut unused) = self.earlier.extract_if(.., |file| Arc::strong_count(file) == 1).last() {
            unused.rewind()?;
            return Ok(unused);
        }
        fs::create_dir_all(&self.folder)?;
        let path = self.folder.join(format!("pieces-{}", uuid::Uuid::new_v4()));
        let file = File::options().read(true).write(true).create_new(true).mode(0o600).open(&path)?;
        fs::remove_file(path)?;
        Ok(Arc::new(file))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Weak;

    use super::*;
    use crate::checkpoint::StagedSinkBytes;

    fn interval(overflow: &mut SpillFiles, text: &str) -> (StagedSinkBytes, Weak<File>) {
        let piece = StagedSinkBytes { mark: 1, bytes: overflow.write(text.as_bytes()).unwrap() };
        let file = Arc::downgrade(overflow.current.as_ref().unwrap());
        overflow.end_interval();
        (piece, file)
    }

    #[test]
    fn spill_file_is_reused_only_when_unreferenced() {
        let folder = tempfile::tempdir().unwrap();
        let mut overflow = SpillFiles::new(folder.path().to_owned());
        let (first, first_file) = interval(&mut overflow, "first piece");
        let (second, _) = interval(&mut overflow, "second");
        assert_eq!(first.read().unwrap(), "first piece");
        drop(first);
        let (third, third_file) = interval(&mut overflow, "third");
        assert!(third_file.ptr_eq(&first_file));
        assert_eq!([second.read().unwrap(), third.read().unwrap()], ["second", "third"]);
        drop(third);
        overflow.end_interval();
        assert!(third_file.upgrade().is_none());
        assert_eq!(second.read().unwrap(), "second");
    }
}
