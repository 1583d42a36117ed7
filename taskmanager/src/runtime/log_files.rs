//! Rotating log files for one output stream. Each file is named by the offset of its first byte.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Read, Seek, SeekFrom, Write};
use std::path::PathBuf;

use tidemill_model::log::LogStream;
use tracing::warn;

/// One file of a log.
#[derive(Debug)]
struct LogSegment {
    start: u64,
    length: u64,
    path: PathBuf,
}

impl LogSegment {
    fn end(&self) -> u64 {
        self.start + self.length
    }

    fn read(&self, offset: u64, limit: u64) -> io::Result<Vec<u8>> {
        let mut file = File::open(&self.path)?;
        file.seek(SeekFrom::Start(offset - self.start))?;
        let mut bytes = Vec::new();
        file.take(limit).read_to_end(&mut bytes)?;
        Ok(bytes)
    }
}

/// The files of one stream.
#[derive(Debug, Clone)]
pub(crate) struct LogFiles {
    folder: PathBuf,
    stream: LogStream,
}

impl LogFiles {
    pub(crate) fn new(folder: PathBuf, stream: LogStream) -> Self {
        Self { folder, stream }
    }

    /// Lists the files by offset. A missing directory counts as empty.
    fn parts(&self) -> io::Result<Vec<LogSegment>> {
        let entries = match fs::read_dir(&self.folder) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries?,
        };
        let mut parts = Vec::new();
        for entry in entries {
            let path = entry?.path();
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            let start = name.strip_prefix(&format!("{}.", self.stream)).and_then(|name| name.strip_suffix(".log"));
            let Some(start) = start.and_then(|start| start.parse().ok()) else { continue };
            match fs::metadata(&path) {
                // Rotation removed the file concurrently.
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                metadata => parts.push(LogSegment { start, length: metadata?.len(), path }),
            }
        }
        parts.sort_by_key(|part| part.start);
        Ok(parts)
    }

    /// Returns the start and exclusive end offset of the retained bytes, or `(0, 0)` for an empty log.
    pub(crate) fn extent(&self) -> io::Result<(u64, u64)> {
        let parts = self.parts()?;
        let mut written = parts.iter().filter(|part| part.length > 0);
        let Some(first) = written.next() else { return Ok((0, 0)) };
        Ok((first.start, written.next_back().unwrap_or(first).end()))
    }

    /// Reads from the first retained byte at or after `offset`. Returns the actual offset and the data, which is empty
    /// at the end.
    pub(crate) fn read(&self, offset: u64, limit: u64) -> io::Result<(u64, Vec<u8>)> {
        for part in self.parts()?.iter().filter(|part| part.end() > offset) {
            let from = offset.max(part.start);
            match part.read(from, limit) {
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                read => return Ok((from, read?)),
            }
        }
        Ok((offset, Vec::new()))
    }

    /// Reads up to `limit` bytes from the end.
    pub(crate) fn last(&self, limit: u64) -> io::Result<Vec<u8>> {
        let (_, end) = self.extent()?;
        let mut offset = end.saturating_sub(limit);
        let mut last = Vec::new();
        while offset < end {
            let (from, read) = self.read(offset, end - offset)?;
            if read.is_empty() {
                break;
            }
            offset = from + u64::try_from(read.len()).unwrap_or(u64::MAX);
            last.extend(read);
        }
        Ok(last)
    }
}

/// Appends to a log and discards its oldest files to bound the size.
#[derive(Debug)]
pub(crate) struct LogWriter {
    files: LogFiles,
    part_bytes: u64,
    /// Offset of the next byte.
    end: u64,
    /// Current file and its remaining capacity in bytes; `None`: no file is open.
    part: Option<(File, u64)>,
    failing: bool,
}

impl LogWriter {
    /// Appends to any existing log. Rotation retains between `limit / 2` and `limit` bytes.
    pub(crate) fn new(files: LogFiles, limit: u64) -> Self {
        let end = files.extent().map_or(0, |(_, end)| end);
        Self { files, part_bytes: limit / 2, end, part: None, failing: false }
    }

    /// Writes `bytes`, or discards them on error. A logging failure must not block or fail the executor.
    pub(crate) fn write(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            match self.write_some(bytes) {
                Ok(written) => {
                    bytes = &bytes[written..];
                    self.end += u64::try_from(written).unwrap_or(u64::MAX);
                    self.failing = false;
                }
                Err(error) => {
                    if !self.failing {
                        let LogFiles { folder, stream } = &self.files;
                        warn!("cannot write {stream} of a job to {folder:?}: {error}; its output is lost meanwhile");
                    }
                    self.failing = true;
                    self.part = None;
                    self.end += u64::try_from(bytes.len()).unwrap_or(u64::MAX);
                    return;
                }
            }
        }
    }

    fn write_some(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let (mut file, room) = match self.part.take() {
            Some((file, room)) if room > 0 => (file, room),
            Some(_) | None => (self.next_part()?, self.part_bytes),
        };
        let length = usize::try_from(room).unwrap_or(usize::MAX).min(bytes.len());
        file.write_all(&bytes[..length])?;
        self.part = Some((file, room - u64::try_from(length).unwrap_or(u64::MAX)));
        Ok(length)
    }

    /// Starts a new file. Deletes all others except the newest non-empty file.
    fn next_part(&self) -> io::Result<File> {
        fs::create_dir_all(&self.files.folder)?;
        let parts = self.files.parts()?;
        let newest = parts.iter().rposition(|part| part.length > 0);
        for (_, old) in parts.iter().enumerate().filter(|(index, _)| Some(*index) != newest) {
            fs::remove_file(&old.path)?;
        }
        let name = format!("{}.{}.log", self.files.stream, self.end);
        OpenOptions::new().create(true).append(true).open(self.files.folder.join(name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn files(folder: &tempfile::TempDir) -> LogFiles {
        LogFiles::new(folder.path().join("job/0"), LogStream::Stderr)
    }

    #[test]
    fn log_rotation_keeps_byte_offsets() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let files = files(&folder);
        assert_eq!(files.extent().expect("nothing is no error"), (0, 0));
        let mut writer = LogWriter::new(files.clone(), 20);
        writer.write(b"0123456789abcdefghijklm");
        assert_eq!(files.extent().expect("readable"), (10, 23));
        assert_eq!(files.read(0, 100).expect("readable"), (10, b"abcdefghij".to_vec()));
        assert_eq!(files.read(12, 3).expect("readable"), (12, b"cde".to_vec()));
        assert_eq!(files.read(20, 100).expect("readable"), (20, b"klm".to_vec()));
        assert_eq!(files.read(23, 100).expect("readable"), (23, Vec::new()));
        assert_eq!(files.last(5).expect("readable"), b"ijklm");
        assert_eq!(files.last(100).expect("readable"), b"abcdefghijklm");
    }

    #[test]
    fn reopened_log_is_appended_to() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let files = files(&folder);
        LogWriter::new(files.clone(), 20).write(b"first\n");
        LogWriter::new(files.clone(), 20).write(b"second\n");
        assert_eq!(files.last(100).expect("readable"), b"first\nsecond\n");
    }

    #[test]
    fn log_offsets_count_the_bytes_of_a_failed_write() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let files = files(&folder);
        let mut writer = LogWriter::new(files.clone(), 20);
        fs::write(folder.path().join("job"), "in the way").expect("writable");
        writer.write(b"lost");
        fs::remove_file(folder.path().join("job")).expect("its owner may");
        writer.write(b"kept");
        assert_eq!(files.read(0, 100).expect("readable"), (4, b"kept".to_vec()));
    }
}
