//! Writes one subtask's staged file, and restores it in a later attempt.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::error::{Error, io_error};
use crate::files::sink::durable;
use crate::support::any_path;

/// A part's durable prefix, as recorded in a checkpoint.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StagedPosition {
    /// The part, in the folder of the attempt that wrote it.
    #[serde(with = "any_path")]
    pub part: PathBuf,
    /// The durable length in bytes.
    pub length: u64,
}

/// A part that is being written.
#[derive(Debug)]
pub struct StagedPart {
    path: PathBuf,
    file: File,
    length: u64,
    /// Whether the first line is a heading.
    pub(in crate::files::sink) has_heading: bool,
}

impl StagedPart {
    /// Wraps an empty file.
    pub(super) fn new(path: PathBuf, file: File) -> Self {
        Self { path, file, length: 0, has_heading: false }
    }

    /// Returns the file's path.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Writes the heading, or checks that the restored text starts with it.
    pub(in crate::files::sink) fn begin(&mut self, heading: &[u8]) -> Result<(), Error> {
        if self.length == 0 {
            return self.write(heading);
        }
        let mut begin = Vec::new();
        let length = u64::try_from(heading.len()).unwrap_or(u64::MAX);
        let read = File::open(&self.path).and_then(|file| file.take(length).read_to_end(&mut begin));
        read.map_err(io_error("read", &self.path))?;
        if begin == heading { Ok(()) } else { Err(Error::OtherHeading { path: self.path.clone() }) }
    }

    /// Returns a filter for appending another part without repeating the heading.
    pub(in crate::files::sink) fn further_text(&self) -> HeaderLineSkipper {
        HeaderLineSkipper { is_in_heading: self.has_heading && self.length > 0, is_quoted: false }
    }

    /// Appends text.
    pub fn write(&mut self, text: &[u8]) -> Result<(), Error> {
        self.file.write_all(text).map_err(io_error("write", &self.path))?;
        self.length += u64::try_from(text.len()).unwrap_or(u64::MAX);
        Ok(())
    }

    /// Appends an earlier attempt's text up to its checkpointed position. The text is copied because that attempt may
    /// still be writing.
    pub fn copy(&mut self, StagedPosition { part, length }: &StagedPosition) -> Result<(), Error> {
        if *length == 0 {
            return Ok(());
        }
        let mut earlier = match File::open(part) {
            Ok(earlier) => earlier,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Err(Error::GonePart { path: part.clone() });
            }
            Err(error) => return Err(io_error("restore from", part)(error)),
        };
        let heading = self.further_text().heading_length(&earlier).map_err(io_error("restore from", part))?;
        let records = length.saturating_sub(heading);
        earlier.seek(SeekFrom::Start(heading)).map_err(io_error("restore from", part))?;
        let copied = io::copy(&mut earlier.take(records), &mut self.file).map_err(io_error("restore from", part))?;
        if copied < records {
            return Err(Error::ShortPart { path: part.clone(), length: *length });
        }
        self.length += records;
        Ok(())
    }

    /// Syncs the written text to disk.
    pub fn sync(&self) -> Result<(), Error> {
        durable::sync_file(&self.file, &self.path).map_err(io_error("write", &self.path))
    }

    /// Returns the current write position.
    #[must_use]
    pub fn position(&self) -> StagedPosition {
        StagedPosition { part: self.path.clone(), length: self.length }
    }
}

/// Skips the first line of a text that arrives in pieces. Quoted newlines do not end the line.
pub(in crate::files::sink) struct HeaderLineSkipper {
    is_in_heading: bool,
    is_quoted: bool,
}

impl HeaderLineSkipper {
    /// Returns the next piece without any heading bytes.
    pub(in crate::files::sink) fn of<'a>(&mut self, piece: &'a [u8]) -> &'a [u8] {
        for (index, byte) in piece.iter().enumerate() {
            match byte {
                _ if !self.is_in_heading => return &piece[index..],
                b'"' => self.is_quoted ^= true,
                b'\n' if !self.is_quoted => self.is_in_heading = false,
                _ => {}
            }
        }
        &[]
    }

    /// Returns the number of bytes to skip at the start of `file`.
    fn heading_length(&mut self, file: &File) -> io::Result<u64> {
        let mut file = BufReader::new(file);
        let mut length = 0;
        while self.is_in_heading {
            let piece = file.fill_buf()?;
            let read = piece.len();
            let left = self.of(piece).len();
            if read == 0 {
                break;
            }
            file.consume(read);
            length += u64::try_from(read - left).unwrap_or(u64::MAX);
        }
        Ok(length)
    }
}
