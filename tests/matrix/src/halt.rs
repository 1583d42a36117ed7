//! Pauses a source at the midpoint of its input, so that a failure or savepoint interrupts a half-finished job.
//!
//! Sources see barriers but not checkpoint completions. Only one checkpoint is pending at a time, so a second barrier
//! means that the first completed or aborted. After an abort, the source restarts before the midpoint, pauses and fails
//! again. This repeats until the source is restored from a checkpoint of the midpoint.

use std::fs;
use std::io::Write;
use std::path::PathBuf;

use tidemill::UserError;

/// Name prefix of the marker file that a paused source creates.
pub(crate) const WAITS: &str = "waits-";

/// Marker file that a source creates when restored at the midpoint.
pub(crate) const RESTORED: &str = "restored";

/// Marker files that the runner creates after each hand-over.
pub(crate) const HANDED_OVER: [&str; 2] = ["rescaled", "upgraded"];

/// Marker file with which the runner lets the sources read up to the jump in event time.
pub(crate) const JUMP: &str = "jump";

/// File that grows by one byte with each injected failure.
const FAILURES: &str = "failures";

/// Number of barriers after which a paused source fails.
const BARRIERS: u32 = 2;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MidInputAction {
    Nothing,
    /// The job fails until it is restored at the midpoint.
    Failure,
    /// The job waits to be suspended.
    Suspension,
    /// The job waits for a hand-over, and later for another.
    HandOvers,
    /// The job reads a few more events after each barrier, so that each snapshot has changes. It never ends.
    Steps,
    /// The job waits for [`JUMP`], and then reads up to a jump in event time, whose results are slow. It never ends.
    Jump,
}

impl MidInputAction {
    /// Returns the value for the job's command line.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Nothing => "nothing",
            Self::Failure => "failure",
            Self::Suspension => "suspension",
            Self::HandOvers => "hand-overs",
            Self::Steps => "steps",
            Self::Jump => "jump",
        }
    }

    pub(crate) fn of_name(name: &str) -> Option<Self> {
        [Self::Nothing, Self::Failure, Self::Suspension, Self::HandOvers, Self::Steps, Self::Jump]
            .into_iter()
            .find(|middle| middle.name() == name)
    }
}

/// One source's behaviour at the midpoint. Marker files report its progress to the runner.
#[derive(Debug, Clone)]
pub(crate) struct MidInputPause {
    pub(crate) middle: MidInputAction,
    /// Folder of the marker files.
    pub(crate) folder: PathBuf,
    /// The source's name in the job.
    pub(crate) source: String,
}

impl MidInputPause {
    /// Returns whether a source at the midpoint stays paused, or the injected failure.
    pub(crate) fn holds(&self, part: u32, barriers: u32) -> Result<bool, UserError> {
        match self.middle {
            MidInputAction::Nothing => Ok(false),
            MidInputAction::Failure if barriers >= BARRIERS => {
                fs::File::options().create(true).append(true).open(self.folder.join(FAILURES))?.write_all(b".")?;
                Err("this failure is on purpose".into())
            }
            MidInputAction::Failure => Ok(true),
            MidInputAction::Suspension | MidInputAction::Steps => self.report_pause(0, part).map(|()| true),
            MidInputAction::Jump => self.report_pause(0, part).map(|()| !self.folder.join(JUMP).exists()),
            MidInputAction::HandOvers => Ok(self.awaits_hand_over(0, part)? || self.awaits_hand_over(1, part)?),
        }
    }

    /// Counts the failures that the job's sources have injected.
    pub(crate) fn failures(&self) -> u32 {
        fs::metadata(self.folder.join(FAILURES)).map_or(0, |file| u32::try_from(file.len()).unwrap_or(u32::MAX))
    }

    /// Returns whether a source stays paused for the hand-over with this index.
    pub(crate) fn awaits_hand_over(&self, pause: usize, part: u32) -> Result<bool, UserError> {
        if self.folder.join(HANDED_OVER[pause]).exists() {
            Ok(false)
        } else {
            self.report_pause(pause, part).map(|()| true)
        }
    }

    fn report_pause(&self, pause: usize, part: u32) -> Result<(), UserError> {
        let marker = self.folder.join(format!("{WAITS}{pause}-{}-{part}", self.source));
        if marker.exists() { Ok(()) } else { Ok(fs::write(marker, "")?) }
    }

    /// Records that the source was restored at the midpoint.
    pub(crate) fn restored(&self) -> Result<(), UserError> {
        Ok(fs::write(self.folder.join(RESTORED), "")?)
    }
}
