//! Notes in which sequence readers log their offsets on opening, at barriers and at the end.

use std::fs::OpenOptions;
use std::io::Write;
use std::path::Path;

use anyhow::Context;
use serde::{Deserialize, Serialize};

use crate::clock;
use crate::export::jsonl;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReaderEventKind {
    Open,
    /// A checkpoint captured the reader's offset.
    Snapshot,
    /// The reader reached the end of the split.
    End,
    /// The keyed operator processed the number at this offset. Only jobs that lose their zone note some rows.
    Row,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReaderLogLine {
    /// Time in monotonic nanoseconds.
    pub at: u64,
    /// Process id of the executor.
    pub process: u32,
    pub split: u64,
    /// Number of records read from the split.
    pub offset: u64,
    pub did: ReaderEventKind,
}

impl ReaderLogLine {
    pub fn now(split: u64, offset: u64, did: ReaderEventKind) -> Self {
        Self { at: clock::now(), process: std::process::id(), split, offset, did }
    }

    /// Appends the note to this process's file in `folder`. Uses one write, so a line is partial only if the process
    /// dies during it.
    pub fn write(self, folder: &Path) -> std::io::Result<()> {
        std::fs::create_dir_all(folder)?;
        let mut line = serde_json::to_string(&self).map_err(std::io::Error::other)?;
        line.push('\n');
        let mut file = OpenOptions::new().create(true).append(true).open(folder.join(self.process.to_string()))?;
        file.write_all(line.as_bytes())
    }
}

/// Reads all notes in a folder, in time order.
pub fn read_all(folder: &Path) -> anyhow::Result<Vec<ReaderLogLine>> {
    let mut notes: Vec<ReaderLogLine> = Vec::new();
    for (name, text) in super::record::read_files(folder)? {
        notes.extend(jsonl::read::<ReaderLogLine>(text.as_bytes()).with_context(|| format!("read notes {name}"))?);
    }
    notes.sort_by_key(|note| note.at);
    Ok(notes)
}
