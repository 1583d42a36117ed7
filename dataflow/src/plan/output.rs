//! The settings of file outputs. The code that writes and publishes them is in `runtime/sink`.

use std::path::PathBuf;
use std::time::Duration;

use crate::id::OutputIndex;

/// The publication mode of a sink's files.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FileOutput {
    /// One file per subtask. All files are published together when the job finishes.
    Staged(StagedOutput),
    /// Any number of files, each published when complete.
    Rolling(RollingOutput),
}

/// An output that is published when the job finishes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StagedOutput {
    /// The destination path.
    pub path: PathBuf,
    /// Whether to replace an existing output.
    pub overwrite: bool,
}

/// An output that is written to a folder in parts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RollingOutput {
    /// The output's index. Hidden file names include it, so that several outputs can share a folder.
    pub output: OutputIndex,
    /// The destination folder, possibly shared with other writers.
    pub folder: PathBuf,
    /// The size at which a part is complete.
    pub bytes: u64,
    /// The age at which a part is complete.
    pub interval: Duration,
}
