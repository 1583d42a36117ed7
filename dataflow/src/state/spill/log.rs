//! A local file of spilled segments. It has no name, so it cannot outlive its process.
//!
//! ```text
//! log     := segment*
//! segment := checksum of the rest (u32) | length of bytes (u64) | partition (u32) | kind (u8) | memory (u64) | bytes
//! bytes   := a snapshot's section of entries (kind 0) | a batch of records in the wire form (kind 1)
//! ```
//!
//! Numbers are little-endian. Checkpoints store these bytes.

use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};

use super::budget::SPILLED_BYTES;
use super::{Error, SpillBudget};

const HEADER_BYTES: usize = 4 + 8 + 4 + 1 + 8;

/// A checkpoint stores a log in pieces. The tail's small pieces are stored again once they make up a large one.
const LARGE_PIECE_BYTES: u64 = 8 * 1024 * 1024;
const SMALL_PIECE_BYTES: u64 = 512 * 1024;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SegmentKind {
    Entries,
    Records,
}

/// The place of a segment in its log.
#[derive(Debug, Clone, Copy)]
pub(super) struct Segment {
    offset: u64,
    /// Includes the header.
    pub(super) length: usize,
    pub(super) kind: SegmentKind,
    /// An estimate of what the contents add to a table.
    pub(super) memory_bytes: usize,
}

/// Verifies the first segment in `bytes`. Returns its partition, and its place at offset 0.
fn verify(bytes: &[u8]) -> Result<(u32, Segment), Error> {
    let mut header = bytes.get(..HEADER_BYTES).ok_or(Error::Damaged)?;
    let checksum = header.get_u32_le();
    let length = usize::try_from(header.get_u64_le()).ok().and_then(|length| length.checked_add(HEADER_BYTES));
    let length = length.filter(|length| bytes.get(4..*length).map(crc32fast::hash) == Some(checksum));
    let partition = header.get_u32_le();
    let kind = if header.get_u8() == 0 { SegmentKind::Entries } else { SegmentKind::Records };
    let memory_bytes = usize::try_from(header.get_u64_le()).unwrap_or(usize::MAX);
    Ok((partition, Segment { offset: 0, length: length.ok_or(Error::Damaged)?, kind, memory_bytes }))
}

fn read(file: &File, offset: u64, length: usize) -> Result<Bytes, Error> {
    let mut bytes = vec![0; length];
    file.read_exact_at(&mut bytes, offset).map_err(Error::Read)?;
    Ok(bytes.into())
}

impl Segment {
    /// Reads and verifies the contents.
    pub(super) fn read(&self, file: &File) -> Result<Bytes, Error> {
        let bytes = read(file, self.offset, self.length)?;
        verify(&bytes)?;
        Ok(bytes.slice(HEADER_BYTES..))
    }
}

/// Whole segments of a log. Equal ids and ranges mean equal bytes.
pub(crate) struct LogPiece<'a> {
    log: &'a SpillLog,
    range: Range<u64>,
}

impl LogPiece<'_> {
    /// The suffix of the names under which checkpoints know the pieces.
    pub(crate) const SUFFIX: &'static str = ".spilled";

    pub(crate) fn name_of(log: u64, Range { start, end }: &Range<u64>) -> String {
        format!("{log:x}-{start}-{end}{}", Self::SUFFIX)
    }

    pub(crate) fn name(&self) -> String {
        Self::name_of(self.log.id, &self.range)
    }

    /// Reads and verifies the piece, so that a damaged disk cannot spoil a checkpoint.
    pub(crate) fn read(&self) -> Result<Bytes, Error> {
        let length = usize::try_from(self.range.end - self.range.start).unwrap_or(usize::MAX);
        let bytes = read(&self.log.file, self.range.start, length)?;
        let mut rest = &bytes[..];
        while !rest.is_empty() {
            rest = &rest[verify(rest)?.1.length..];
        }
        Ok(bytes)
    }
}

/// A clone is a view of the segments so far.
#[derive(Debug, Clone)]
pub(crate) struct SpillLog {
    pub(crate) id: u64,
    pub(super) file: Arc<File>,
    length: u64,
    /// The ends of all pieces but the last. The first `large_pieces` of them never change.
    cuts: Vec<u64>,
    large_pieces: usize,
    first_partition: u32,
    segments: Vec<Vec<Segment>>,
    /// The id and the length of the restored log that this one copies. `None`: the log takes new segments.
    pub(crate) origin: Option<(u64, u64)>,
}

impl SpillLog {
    pub(super) fn create(budget: &SpillBudget, partitions: &Range<u32>) -> Result<Self, Error> {
        let name = uuid::Uuid::new_v4();
        let create = || {
            fs::create_dir_all(&budget.folder)?;
            let path = budget.folder.join(format!("spilled-{name}"));
            let file = File::options().read(true).write(true).create_new(true).mode(0o600).open(&path)?;
            fs::remove_file(path).map(|()| Arc::new(file))
        };
        Ok(Self {
            id: name.as_u64_pair().0 ^ name.as_u64_pair().1,
            file: create().map_err(unwritten(budget))?,
            length: 0,
            cuts: Vec::new(),
            large_pieces: 0,
            first_partition: partitions.start,
            segments: vec![Vec::new(); partitions.len()],
            origin: None,
        })
    }

    #[inline]
    pub(super) fn segments(&self, partition: u32) -> &[Segment] {
        self.segments.get(partition.wrapping_sub(self.first_partition) as usize).map_or(&[], Vec::as_slice)
    }

    pub(super) fn all_segments(&self) -> impl Iterator<Item = &Segment> {
        self.segments.iter().flatten()
    }

    pub(crate) fn pieces(&self) -> impl Iterator<Item = LogPiece<'_>> {
        let ends = self.cuts.iter().copied().chain([self.length]);
        let ranges = ends.scan(0, |start, end| Some(std::mem::replace(start, end)..end));
        ranges.filter(|range| !range.is_empty()).map(|range| LogPiece { log: self, range })
    }

    pub(super) fn append(
        &mut self,
        partition: u32,
        (kind, memory_bytes): (SegmentKind, usize),
        contents: &[u8],
        budget: &SpillBudget,
    ) -> Result<(), Error> {
        let mut bytes = Vec::with_capacity(HEADER_BYTES + contents.len());
        bytes.put_u32_le(0);
        bytes.put_u64_le(contents.len() as u64);
        bytes.put_u32_le(partition);
        bytes.put_u8(u8::from(kind == SegmentKind::Records));
        bytes.put_u64_le(memory_bytes as u64);
        bytes.put_slice(contents);
        let checksum = crc32fast::hash(&bytes[4..]);
        bytes[..4].copy_from_slice(&checksum.to_le_bytes());
        budget.counters.counter(SPILLED_BYTES).add(i64::try_from(bytes.len()).unwrap_or(i64::MAX));
        self.write(partition, Segment { offset: 0, length: bytes.len(), kind, memory_bytes }, &bytes, budget)
    }

    /// Appends the segments of this log's partitions from the next bytes of its origin. The log retains the origin's id
    /// for as long as it has all of them.
    pub(crate) fn copy(&mut self, mut bytes: &[u8], budget: &SpillBudget) -> Result<(), Error> {
        let Some((origin, copied)) = &mut self.origin else { unreachable!("only a restored log copies") };
        *copied += bytes.len() as u64;
        let (origin, copied) = (*origin, *copied);
        while !bytes.is_empty() {
            let (partition, segment) = verify(bytes)?;
            let whole;
            (whole, bytes) = bytes.split_at(segment.length);
            if (partition.wrapping_sub(self.first_partition) as usize) < self.segments.len() {
                self.write(partition, segment, whole, budget)?;
            }
        }
        if self.length < copied && self.id == origin {
            self.id = uuid::Uuid::new_v4().as_u64_pair().1;
        }
        Ok(())
    }

    fn write(&mut self, partition: u32, segment: Segment, bytes: &[u8], budget: &SpillBudget) -> Result<(), Error> {
        self.file.write_all_at(bytes, self.length).map_err(unwritten(budget))?;
        self.segments[(partition - self.first_partition) as usize].push(Segment { offset: self.length, ..segment });
        self.length += bytes.len() as u64;
        let end_of = |pieces: usize| pieces.checked_sub(1).map_or(0, |last| self.cuts[last]);
        if self.length - end_of(self.large_pieces) >= LARGE_PIECE_BYTES {
            self.cuts.truncate(self.large_pieces);
            self.cuts.push(self.length);
            self.large_pieces += 1;
        } else if self.length - end_of(self.cuts.len()) >= SMALL_PIECE_BYTES {
            self.cuts.push(self.length);
        }
        Ok(())
    }
}

fn unwritten(budget: &SpillBudget) -> impl FnOnce(io::Error) -> Error {
    |source| Error::Write { folder: budget.folder.to_path_buf(), source }
}
