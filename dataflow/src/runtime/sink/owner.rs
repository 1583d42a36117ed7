//! Which process a hidden output belongs to, so that what a killed one has left can be removed.
//!
//! ```text
//! <dir>/.<name>.tidemill-<job>-owner           of a staged output: locked by the process that runs the job
//! <folder>/.owner.tidemill-<job>-<output>      the same, of a rolling one
//! ```
//! Only a program that runs a job itself, and without checkpoints, claims its outputs: nothing but that process can publish
//! them or go on from them. The system takes the lock away when the process ends, however it does.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use tidemill_model::id::JobId;

use super::staged::Error;

/// Differs after each start of a machine: a lock says nothing of processes elsewhere.
const SYSTEM: &str = "/proc/sys/kernel/random/boot_id";

/// Where hidden files of several jobs may be.
pub(super) trait Hidden {
    /// The folder that they are in.
    fn folder(&self) -> &Path;

    /// The file that says which process a job belongs to.
    fn owner(&self, job: JobId) -> PathBuf;

    /// Such files, and their jobs.
    fn owners(&self) -> Vec<(PathBuf, JobId)>;

    /// Removes whatever is hidden of a job.
    fn remove_hidden(&self, job: JobId) -> Result<(), Error>;
}

/// An output that belongs to this process while this lives.
#[derive(Debug)]
pub struct Claim {
    path: PathBuf,
    /// Has the lock.
    _owner: File,
}

impl Claim {
    /// Claims an output, after removing what ended processes have left of it. None: what is hidden stays if this process is
    /// killed.
    pub(super) fn new(hidden: &impl Hidden, job: JobId) -> Option<Self> {
        let claimed = Self::take(hidden, job);
        claimed.inspect_err(|error| tracing::debug!(job_id = %job, %error, "an output is not claimed")).ok()
    }

    fn take(hidden: &impl Hidden, job: JobId) -> io::Result<Self> {
        let system = fs::read_to_string(SYSTEM)?;
        fs::create_dir_all(hidden.folder())?;
        for (owner, left) in hidden.owners() {
            if is_abandoned(&owner, &system).unwrap_or(false) {
                // Another program may be removing it, too.
                let _ = hidden.remove_hidden(left);
            }
        }
        let path = hidden.owner(job);
        let mut owner = File::create_new(&path)?;
        owner.lock()?;
        // Not before it is locked: without the name of the system it is nobody's.
        owner.write_all(system.as_bytes())?;
        Ok(Self { path, _owner: owner })
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        // The end of a job removes it with all that was staged.
        let _ = fs::remove_file(&self.path);
    }
}

fn is_abandoned(owner: &Path, system: &str) -> io::Result<bool> {
    let mut owner = File::open(owner)?;
    let mut owned_on = String::new();
    owner.read_to_string(&mut owned_on)?;
    Ok(owned_on == system && owner.try_lock().is_ok())
}
