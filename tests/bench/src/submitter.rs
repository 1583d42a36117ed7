//! Submits the jobs of the soak and of the sizing.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, ensure};

/// Runs jobs with a checkpoint each second. Relative paths are in `dir`.
pub struct Submitter {
    pub coordinators: String,
    pub dir: PathBuf,
}

impl Submitter {
    pub fn run(&self, program: &Path, words: &str) -> Result<String> {
        let output = Command::new(program)
            .args(words.split(' '))
            .args(["--coordinators", &self.coordinators, "-Dexecution.checkpointing.interval=1s"])
            // Otherwise a failure each minute raises the delay to a minute.
            .arg("-Drestart-strategy.exponential-delay.max-backoff=2s")
            .arg(format!("-Dexecution.checkpointing.dir={}/checkpoints", self.dir.display()))
            .current_dir(&self.dir)
            .output()?;
        ensure!(output.status.success(), "{words}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8(output.stdout)?)
    }
}
