//! A replayable source of a sequence, with splits that can move between subtasks.

use std::cell::Cell;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tidemill::{Boundedness, Discovery, Reading, Source, SourceOutput, SplitEnumerator, SplitReader, UserError};
use tidemill_model::mutant::{self, Mutant};

use super::note::{ReaderEventKind, ReaderLogLine};
use super::{ChecksummedNumber, NOTES, RELEASE, id_of};
use crate::clock;

const NUMBERS_PER_READ: u64 = 256;
/// Wait of a reader that is ahead of its rate limit.
const REST: Duration = Duration::from_millis(5);

/// The numbers below a limit, in splits.
#[derive(Debug, Clone)]
pub struct Sequence {
    /// Length of the sequence; `None`: unbounded.
    pub records: Option<u64>,
    pub splits: u64,
    /// Rate limit of each split until the release file exists.
    pub per_second: u64,
    /// Time from which the rate counts, so that a restored reader has a backlog; `None`: it counts from each opening.
    pub paced_from: Option<u64>,
    /// Folder for the notes and the release file.
    pub folder: PathBuf,
    pub hold: EarlyFinishGuard,
    /// Whether readers make a user's mistake: they store no offset.
    pub forgetful: bool,
}

/// What keeps a job from ending before its faults, however slow the machine is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EarlyFinishGuard {
    /// Each split's last tenth waits for the release file.
    LastTenth,
    /// Each split has at most this many records between two checkpoints.
    PerCheckpoint(u64),
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct SequenceSplit {
    split: u64,
    offset: u64,
}

impl Source for Sequence {
    type Out = ChecksummedNumber;
    type Split = SequenceSplit;
    type Enumerator = SequenceEnumerator;
    type Reader = SequenceReader;

    fn boundedness(&self) -> Boundedness {
        if self.records.is_some() { Boundedness::Bounded } else { Boundedness::Unbounded }
    }

    fn open_splits_max(&self) -> usize {
        // Opens all splits at once, bounded or not, so that each checkpoint captures many offsets.
        usize::MAX
    }

    fn enumerator(&self, _readers: u32, restored: Option<u64>) -> Result<SequenceEnumerator, UserError> {
        Ok(SequenceEnumerator { named: restored.unwrap_or(0), splits: self.splits })
    }

    fn reader(&self, split: SequenceSplit) -> Result<SequenceReader, UserError> {
        ReaderLogLine::now(split.split, split.offset, ReaderEventKind::Open).write(&self.folder.join(NOTES))?;
        let end = self.records.map(|records| (records + self.splits - 1 - split.split) / self.splits);
        Ok(SequenceReader {
            source: self.clone(),
            split: split.split,
            offset: split.offset,
            end: end.unwrap_or(u64::MAX),
            began: self.paced_from.map_or((clock::now(), split.offset), |time| (time, 0)),
            stored: Cell::new(split.offset),
            released: false,
        })
    }
}

/// Enumerator that emits each split once.
pub struct SequenceEnumerator {
    named: u64,
    splits: u64,
}

impl SplitEnumerator for SequenceEnumerator {
    type Split = SequenceSplit;
    type State = u64;

    fn state(&self) -> u64 {
        self.named
    }

    fn discover(&mut self) -> Result<Discovery<SequenceSplit>, UserError> {
        if self.named == self.splits {
            return Ok(Discovery::Done);
        }
        let split = SequenceSplit { split: self.named, offset: 0 };
        self.named += 1;
        Ok(Discovery::Splits(vec![split]))
    }
}

pub struct SequenceReader {
    source: Sequence,
    split: u64,
    offset: u64,
    end: u64,
    /// Time and offset from which the rate counts.
    began: (u64, u64),
    /// Offset at the last snapshot.
    stored: Cell<u64>,
    released: bool,
}

impl SequenceReader {
    /// Returns the offset up to which the rate limit allows reading.
    fn due(&mut self) -> u64 {
        self.released = self.released || self.source.folder.join(RELEASE).exists();
        if self.released {
            return self.end;
        }
        let (time, offset) = self.began;
        let passed = u128::from(clock::now().saturating_sub(time)) * u128::from(self.source.per_second);
        let end = match self.source.hold {
            EarlyFinishGuard::LastTenth => self.end - self.end / 10,
            EarlyFinishGuard::PerCheckpoint(records) => self.end.min(self.stored.get() + records),
        };
        end.min(offset.saturating_add(u64::try_from(passed / 1_000_000_000).unwrap_or(u64::MAX)))
    }

    fn note(&self, did: ReaderEventKind) -> std::io::Result<()> {
        ReaderLogLine::now(self.split, self.offset, did).write(&self.source.folder.join(NOTES))
    }
}

impl SplitReader for SequenceReader {
    type Out = ChecksummedNumber;
    type Split = SequenceSplit;

    fn read<O: SourceOutput<ChecksummedNumber>>(&mut self, out: &mut O) -> Result<Reading, UserError> {
        if self.offset >= self.end {
            self.note(ReaderEventKind::End)?;
            return Ok(Reading::Ended);
        }
        let until = self.due().min(self.offset + NUMBERS_PER_READ);
        if until <= self.offset {
            return Ok(Reading::Wait(REST));
        }
        while self.offset < until && !out.is_interrupted() {
            out.emit(ChecksummedNumber::new(id_of(self.split, self.offset, self.source.splits)));
            self.offset += 1;
        }
        Ok(Reading::More)
    }

    fn split(&self) -> SequenceSplit {
        if let Err(error) = self.note(ReaderEventKind::Snapshot) {
            // This method cannot return an error; the checker notices the missing note.
            eprintln!("write a note in {}: {error}", self.source.folder.display());
        }
        self.stored.set(self.offset);
        // The injected bug stores an offset that is one too high.
        let skipped = u64::from(mutant::active(Mutant::SourceOffsetOffByOne) && self.offset < self.end);
        SequenceSplit { split: self.split, offset: if self.source.forgetful { 0 } else { self.offset + skipped } }
    }
}
