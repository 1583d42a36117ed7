//! Lock files that tie hidden output to a process, so a killed process's leftovers can be removed.
//!
//! ```text
//! <dir>/.<name>.tidemill-<job>-owner           staged output: locked by the process that runs the job
//! <folder>/.owner.tidemill-<job>-<output>      rolling output: locked in the same way
//! ```
//! Only embedded jobs without checkpoints claim their outputs, because no other process can publish or restore them.
//! The kernel releases the lock however the process exits.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use tidemill_model::id::JobId;

use super::staged::Error;

/// Identifies one boot of one machine. A lock says nothing about processes on other machines.
const SYSTEM: &str = "/proc/sys/kernel/random/boot_id";

/// An output location that may hold hidden files of several jobs.
pub(super) trait StagingLocation {
    /// Returns the folder that holds the hidden files.
    fn folder(&self) -> &Path;

    /// Returns the path of a job's lock file.
    fn owner(&self, job: JobId) -> PathBuf;

    /// Lists the existing lock files with their jobs.
    fn owners(&self) -> Vec<(PathBuf, JobId)>;

    /// Removes all of a job's hidden files.
    fn remove_hidden(&self, job: JobId) -> Result<(), Error>;
}

/// This process's ownership of an output, released on drop.
#[derive(Debug)]
pub struct OutputLock {
    path: PathBuf,
    /// The locked file.
    _owner: File,
}

impl OutputLock {
    /// Removes the leftovers of exited processes, then claims the output. Returns `None` on failure; hidden files then
    /// remain if this process is killed.
    pub(super) fn new(hidden: &impl StagingLocation, job: JobId) -> Option<Self> {
        let claimed = Self::take(hidden, job);
        claimed.inspect_err(|error| tracing::debug!(job_id = %job, %error, "cannot claim an output")).ok()
    }

    fn take(hidden: &impl StagingLocation, job: JobId) -> io::Result<Self> {
        let system = fs::read_to_string(SYSTEM)?;
        fs::create_dir_all(hidden.folder())?;
        for (owner, left) in hidden.owners() {
            if is_abandoned(&owner, &system).unwrap_or(false) {
                // Another program may be removing the same files.
                let _ = hidden.remove_hidden(left);
            }
        }
        let path = hidden.owner(job);
        let mut owner = File::create_new(&path)?;
        owner.lock()?;
        // Write the boot id only after locking: a file without it never counts as abandoned.
        owner.write_all(system.as_bytes())?;
        Ok(Self { path, _owner: owner })
    }
}

impl Drop for OutputLock {
    fn drop(&mut self) {
        // Finalization may already have removed the file with the staged output.
        let _ = fs::remove_file(&self.path);
    }
}

fn is_abandoned(owner: &Path, system: &str) -> io::Result<bool> {
    let mut owner = File::open(owner)?;
    let mut owned_on = String::new();
    owner.read_to_string(&mut owned_on)?;
    Ok(owned_on == system && owner.try_lock().is_ok())
}
