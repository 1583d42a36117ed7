//! Reads the resources that processes and folders use.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};

pub struct ProcessUsage {
    /// Resident memory without mapped files, which the kernel can evict.
    pub memory_bytes: u64,
    pub threads: u64,
    pub open_files: u64,
}

impl ProcessUsage {
    /// Returns `None` if the process has ended.
    pub fn of(process: u32) -> Option<Self> {
        let status = fs::read_to_string(format!("/proc/{process}/status")).ok()?;
        let field = |name: &str| status.split_once(name)?.1.split_whitespace().next()?.parse::<u64>().ok();
        let open_files = fs::read_dir(format!("/proc/{process}/fd")).ok()?.count() as u64;
        Some(Self { memory_bytes: field("RssAnon:")? << 10, threads: field("Threads:")?, open_files })
    }
}

/// Sums the blocks of a file, or of a folder with its contents. Skips files that vanish meanwhile.
pub fn disk_bytes(path: &Path) -> u64 {
    let below: u64 = fs::read_dir(path).into_iter().flatten().flatten().map(|entry| disk_bytes(&entry.path())).sum();
    below + fs::symlink_metadata(path).map_or(0, |file| file.blocks() * 512)
}

/// Sums the time that a process's threads have run. Ticks would be too coarse.
pub fn processor_time(process: u32) -> Result<Duration> {
    let mut nanos = 0;
    for thread in fs::read_dir(format!("/proc/{process}/task"))? {
        let text = fs::read_to_string(thread?.path().join("schedstat")).context("read a thread's statistics")?;
        nanos += text.split(' ').next().unwrap_or_default().parse::<u64>()?;
    }
    Ok(Duration::from_nanos(nanos))
}
