//! The settings of file outputs. The code that writes and publishes them is in `runtime/sink`.

use std::path::PathBuf;
use std::time::Duration;

use crate::id::OutputIndex;

/// What becomes of a sink's files.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FileOutput {
    /// A file a sub-task; all appear at once when the job has finished.
    Staged(StagedOutput),
    /// Any number of files, each of which appears when it is complete.
    Rolling(RollingOutput),
}

/// An output and whether it may replace what is there.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StagedOutput {
    /// Where it appears.
    pub path: PathBuf,
    /// Whether it replaces an earlier output.
    pub overwrite: bool,
}

/// A folder that fills with parts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RollingOutput {
    /// Which of the program's outputs it is: hidden names say it, so that several can share a folder.
    pub output: OutputIndex,
    /// The folder; others may write into it, too.
    pub folder: PathBuf,
    /// The size at which a part is complete.
    pub bytes: u64,
    /// The age at which a part is complete.
    pub interval: Duration,
}
