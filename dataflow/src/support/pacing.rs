//! Lets `tidemill chaos` count the records that a job's sources read, and hold them back.
//!
//! All of the test's processes run on one machine, so they share a folder, which a variable of the job names:
//!
//! ```text
//! limited               exists while the sources may read only what is allowed
//! watermark-delay       the milliseconds that are added to each bound on the records' disorder
//! disorder-PROCESS      the most milliseconds by which a record of that process has exceeded such a bound
//! SOURCE/allowed        the records that all attempts of the source may read together
//! SOURCE/read-ATTEMPT   the records that one attempt has read
//! ```
//!
//! A number is eight bytes, the lowest first. Later releases pace this release's programs, so the layout must not change.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::{LazyLock, Mutex, PoisonError};
use std::time::Duration;

use tidemill_model::id::ExecutionAttemptId;

use super::clock::Stopwatch;
use crate::engine::slowdown::SourceTurn;

const LIMITED: &str = "limited";
const WATERMARK_DELAY: &str = "watermark-delay";
const DISORDER_PREFIX: &str = "disorder-";
const ALLOWED: &str = "allowed";
const READ_PREFIX: &str = "read-";

/// Time between a subtask's looks at the folder. It takes only its share at each look, so the others get theirs.
const LOOK_INTERVAL: Duration = Duration::from_millis(15);

static OF_JOB: LazyLock<Option<PacingFolder>> =
    LazyLock::new(|| std::env::var_os(PacingFolder::VARIABLE).map(|path| PacingFolder(path.into())));

/// The folder of one run of a chaos test.
#[derive(Debug, Clone)]
pub struct PacingFolder(PathBuf);

impl PacingFolder {
    /// The job's variable that holds the folder's path.
    pub const VARIABLE: &str = "TIDEMILL_JOB_CHAOS_PACING";

    /// Creates the folder of a run whose sources read freely.
    pub fn create(path: &Path) -> io::Result<Self> {
        fs::create_dir_all(path).map(|()| Self(path.to_owned()))
    }

    /// Returns `None` unless this process belongs to a chaos test.
    pub(crate) fn of_job() -> Option<&'static Self> {
        OF_JOB.as_ref()
    }

    /// Holds the sources to their allowances, or lets them read freely again.
    pub fn set_limited(&self, is_limited: bool) -> io::Result<()> {
        let path = self.0.join(LIMITED);
        if is_limited { fs::write(path, "") } else { fs::remove_file(path) }
    }

    /// Tells whether a stream may be silent only because its source is held back.
    pub(crate) fn is_limited(&self) -> bool {
        self.0.join(LIMITED).exists()
    }

    /// Holds the job's watermarks further back, so that fewer records are late. Must precede the job's start.
    pub fn delay_watermarks(&self, millis: u64) -> io::Result<()> {
        fs::write(self.0.join(WATERMARK_DELAY), millis.to_le_bytes())
    }

    /// Returns the further delay of watermarks, in milliseconds, with which no record so far could have been late.
    #[must_use]
    pub fn disorder_ms(&self) -> u64 {
        numbers(&self.0, DISORDER_PREFIX).max().unwrap_or(0)
    }

    /// Sets the number of records that a source may have read, including those that it reads again after a restart.
    pub fn allow(&self, source: &str, records: u64) -> io::Result<()> {
        open_number(&self.0.join(source), ALLOWED)?.write_all_at(&records.to_le_bytes(), 0)
    }

    /// Returns the records that each source has read.
    #[must_use]
    pub fn records_read(&self) -> BTreeMap<String, u64> {
        let sources = fs::read_dir(&self.0).into_iter().flatten().flatten().filter(|entry| entry.path().is_dir());
        sources.map(|entry| (entry.file_name().to_string_lossy().into_owned(), records_read(&entry.path()))).collect()
    }
}

fn open_number(folder: &Path, name: &str) -> io::Result<File> {
    fs::create_dir_all(folder)?;
    File::options().create(true).write(true).truncate(false).open(folder.join(name))
}

/// Returns 0 for a file that has not been written yet.
fn read_number(path: &Path) -> u64 {
    let bytes = fs::read(path).ok().and_then(|bytes| bytes.try_into().ok());
    bytes.map_or(0, u64::from_le_bytes)
}

/// Reads the files whose names have a prefix.
fn numbers(folder: &Path, prefix: &'static str) -> impl Iterator<Item = u64> {
    let files = fs::read_dir(folder).into_iter().flatten().flatten();
    let chosen = files.filter(move |file| file.file_name().to_string_lossy().starts_with(prefix));
    chosen.map(|file| read_number(&file.path()))
}

fn records_read(source: &Path) -> u64 {
    numbers(source, READ_PREFIX).sum()
}

/// Returns 0 outside a chaos test.
pub(crate) fn watermark_delay_ms() -> u64 {
    PacingFolder::of_job().map_or(0, |folder| read_number(&folder.0.join(WATERMARK_DELAY)))
}

/// Tells a chaos test, if any, by how much a record is further out of order than its watermarks allow.
#[cold]
pub(crate) fn note_disorder(excess_ms: u64) {
    static NOTED_MS: Mutex<u64> = Mutex::new(0);
    let Some(folder) = PacingFolder::of_job() else { return };
    let mut noted_ms = NOTED_MS.lock().unwrap_or_else(PoisonError::into_inner);
    if excess_ms > *noted_ms {
        *noted_ms = excess_ms;
        let file = open_number(&folder.0, &format!("{DISORDER_PREFIX}{}", std::process::id()));
        // Without the note, the test finds that late records change the output.
        drop(file.and_then(|file| file.write_all_at(&excess_ms.to_le_bytes(), 0)));
    }
}

/// One attempt of a source in a chaos test.
pub(crate) struct PacedSubtask {
    folder: PacingFolder,
    source: PathBuf,
    count_file: File,
    parallelism: u64,
    read: u64,
    /// The value that `read` may reach before the next look.
    limit: u64,
    /// Time since the last look; `None` before the first.
    since_look: Option<Stopwatch>,
    /// The last allowance that the source was found to have used up.
    used_allowance: u64,
}

impl PacedSubtask {
    pub(crate) fn open(
        folder: &PacingFolder,
        uid: &str,
        attempt: ExecutionAttemptId,
        parallelism: u32,
    ) -> io::Result<Self> {
        let source = folder.0.join(format!("{:08x}", crc32fast::hash(uid.as_bytes())));
        let name = format!("{READ_PREFIX}{}-{}-{}", attempt.job, attempt.vertex.subtask, attempt.attempt);
        Ok(Self {
            folder: folder.clone(),
            count_file: open_number(&source, &name)?,
            source,
            parallelism: parallelism.into(),
            read: 0,
            limit: 0,
            since_look: None,
            used_allowance: 0,
        })
    }

    pub(crate) fn count(&mut self, records: u64) {
        self.read += records;
        // A count that stays behind leaves the test without evidence, so it cannot cause a pass.
        drop(self.count_file.write_all_at(&self.read.to_le_bytes(), 0));
    }

    pub(crate) fn turn(&mut self) -> SourceTurn {
        if self.since_look.is_none_or(|watch| watch.elapsed() >= LOOK_INTERVAL) {
            self.since_look = Some(Stopwatch::start());
            self.limit = if self.folder.is_limited() { self.read + self.share() } else { u64::MAX };
        }
        match self.limit.saturating_sub(self.read) {
            0 => SourceTurn::Rest(LOOK_INTERVAL),
            records_max => SourceTurn::Read { records_max },
        }
    }

    /// Returns this subtask's part of the records that the source may still read.
    fn share(&mut self) -> u64 {
        let allowed = read_number(&self.source.join(ALLOWED));
        if allowed == self.used_allowance {
            return 0;
        }
        let left = allowed.saturating_sub(records_read(&self.source));
        if left == 0 {
            self.used_allowance = allowed;
        }
        left.div_ceil(self.parallelism)
    }
}

#[cfg(test)]
mod tests {
    use tidemill_model::id::{AttemptNumber, ExecutionVertexId, JobVertexId, SubtaskIndex};

    use super::*;

    fn subtask(folder: &PacingFolder, index: u32) -> PacedSubtask {
        let vertex = ExecutionVertexId { vertex: JobVertexId(0), subtask: SubtaskIndex(index) };
        let attempt = ExecutionAttemptId { job: "7".repeat(32).parse().unwrap(), vertex, attempt: AttemptNumber(0) };
        PacedSubtask::open(folder, "orders/2027", attempt, 2).unwrap()
    }

    fn look(subtask: &mut PacedSubtask) -> SourceTurn {
        subtask.since_look = None;
        subtask.turn()
    }

    #[test]
    fn subtasks_share_the_allowance_of_their_source() {
        let temporary = tempfile::tempdir().unwrap();
        let folder = PacingFolder::create(temporary.path()).unwrap();
        let mut first = subtask(&folder, 0);
        let mut second = subtask(&folder, 1);
        folder.set_limited(true).unwrap();
        assert_eq!(look(&mut first), SourceTurn::Rest(LOOK_INTERVAL));

        let source = folder.records_read().into_keys().next().unwrap();
        folder.allow(&source, 10).unwrap();
        assert_eq!(look(&mut first), SourceTurn::Read { records_max: 5 });
        first.count(5);
        assert_eq!(look(&mut second), SourceTurn::Read { records_max: 3 });
        second.count(5);
        assert_eq!(look(&mut first), SourceTurn::Rest(LOOK_INTERVAL));
        assert_eq!(folder.records_read(), [(source, 10)].into());

        folder.set_limited(false).unwrap();
        assert!(matches!(look(&mut first), SourceTurn::Read { records_max } if records_max > 10));
    }
}
