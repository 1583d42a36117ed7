//! Per-run lock files, which distinguish the leftovers of dead runs from the resources of live runs.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::Context;
use rustix::fs::{FlockOperation, flock};

/// Environment variable that marks a process with its run's name. By its prefix, jobs pass it on to their executors.
pub const VARIABLE: &str = "TIDEMILL_JOB_JEPSEN_RUN";

/// Returns this user's folder for lock files and default run output.
pub fn folder() -> PathBuf {
    std::env::temp_dir().join(format!("tidemill-jepsen-{}", rustix::process::geteuid().as_raw()))
}

/// A run's lock, held until it goes out of scope or its process dies.
#[derive(Debug)]
pub struct Lock {
    run: String,
    path: PathBuf,
    _file: File,
}

impl Lock {
    /// Locks a new run name that has no lock file yet.
    pub fn fresh() -> anyhow::Result<Self> {
        let folder = folder();
        let first = std::process::id() % 0xfff;
        for offset in 0..0xfff_u32 {
            let run = format!("{:03x}", (first + offset) % 0xfff);
            if !path(&run).exists()
                && let Some(lock) = Self::take(&run)?
            {
                return Ok(lock);
            }
        }
        anyhow::bail!("cannot start run: no run id is free in {}; run `tidemill-jepsen clean`", folder.display())
    }

    /// Takes the named run's lock, or returns `None` if the run is alive.
    pub fn take(run: &str) -> anyhow::Result<Option<Self>> {
        let path = path(run);
        let mut file = open(&path).with_context(|| format!("cannot create the lock {}", path.display()))?;
        if flock(&file, FlockOperation::NonBlockingLockExclusive).is_err() {
            return Ok(None);
        }
        writeln!(file, "{}", std::process::id()).context("write a run's lock")?;
        Ok(Some(Self { run: run.to_owned(), path, _file: file }))
    }

    pub fn run(&self) -> &str {
        &self.run
    }

    /// Returns the absolute path of the run's folder: `given`, or else a free name in this user's folder.
    pub fn new_folder(&self, given: Option<&Path>, suite: &str) -> anyhow::Result<PathBuf> {
        let Some(given) = given else {
            // An earlier run may have had the same name.
            let mut paths = (1..u32::MAX).map(|number| folder().join(format!("{suite}-{}-{number}", self.run)));
            return paths.find(|path| !path.exists()).context("name the run's folder");
        };
        let path = std::path::absolute(given).with_context(|| format!("find {}", given.display()))?;
        anyhow::ensure!(
            !path.exists(),
            "write to {}: it is there already; name another folder by --out",
            path.display()
        );
        Ok(path)
    }

    /// Hashes the run's name to a subnet number. Collisions are possible.
    pub fn subnet(&self) -> u8 {
        self.run.bytes().fold(7, |hash, byte| hash.wrapping_mul(31).wrapping_add(byte))
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        // If this fails, `clean` removes the file.
        drop(fs::remove_file(&self.path));
        // This fails while the folder holds another lock or a report.
        drop(fs::remove_dir(folder()));
    }
}

/// Creates a lock file with its folder, which another run may remove at any moment while it is empty.
fn open(path: &Path) -> std::io::Result<File> {
    let attempt = || fs::create_dir_all(folder()).and_then(|()| File::options().create(true).append(true).open(path));
    attempt().or_else(|_| attempt()).or_else(|_| attempt())
}

/// Lists the runs that have a lock file.
pub fn runs() -> Vec<String> {
    let Ok(entries) = fs::read_dir(folder()) else { return Vec::new() };
    let names = entries.flatten().map(|entry| entry.file_name().to_string_lossy().into_owned());
    names.filter_map(|name| name.strip_suffix(".lock").map(str::to_owned)).collect()
}

fn path(run: &str) -> PathBuf {
    Path::new(&folder()).join(format!("{run}.lock"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lock_of_a_running_test_is_not_taken_over() {
        let lock = Lock::fresh().expect("a name is free");
        assert!(runs().contains(&lock.run().to_owned()));
        assert!(Lock::take(lock.run()).expect("readable").is_none(), "the lock is already held");
        let run = lock.run().to_owned();
        drop(lock);
        assert!(!runs().contains(&run));
    }
}
