//! One cgroup (v2) per host, so that a single write kills all of the host's processes.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail};

use crate::clock;

/// Returns the cgroup v2 mount point, or `None` if it is not mounted.
pub fn mount_point() -> Option<PathBuf> {
    procfs::mounts().ok()?.into_iter().find(|mount| mount.fs_vfstype == "cgroup2").map(|mount| mount.fs_file.into())
}

/// A cgroup. Dropping it kills its processes and removes it.
#[derive(Debug)]
pub struct Cgroup {
    path: PathBuf,
}

impl Cgroup {
    /// Creates the cgroup `tmj-<run>/<name>`.
    pub fn create(run: &str, name: &str) -> anyhow::Result<Self> {
        let mount = mount_point().context("find a cgroup file system of version 2")?;
        let path = mount.join(format!("tmj-{run}")).join(name);
        fs::create_dir_all(&path).with_context(|| format!("make cgroup {}", path.display()))?;
        if !path.join("cgroup.kill").exists() {
            bail!("cannot create cgroup {}: this kernel lacks cgroup.kill", path.display());
        }
        Ok(Self { path })
    }

    pub fn processes(&self) -> PathBuf {
        self.path.join("cgroup.procs")
    }

    /// Returns the ids of the live member processes.
    pub fn members(&self) -> Vec<u32> {
        members(&self.path)
    }

    /// Kills all member processes.
    pub fn kill(&self) -> anyhow::Result<()> {
        fs::write(self.path.join("cgroup.kill"), "1").with_context(|| format!("kill cgroup {}", self.path.display()))
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        if let Err(error) = remove(&self.path) {
            eprintln!("remove a cgroup: {error:#}; `tidemill-jepsen clean` tries again");
        }
    }
}

/// Removes all cgroups of a run, including a dead run, and returns their number.
pub fn remove_all(run: &str) -> anyhow::Result<usize> {
    let Some(mount) = mount_point() else { return Ok(0) };
    let root = mount.join(format!("tmj-{run}"));
    let Ok(entries) = fs::read_dir(&root) else { return Ok(0) };
    let mut removed = 0;
    for entry in entries {
        let path = entry.context("read the cgroups")?.path();
        if path.is_dir() {
            remove(&path)?;
            removed += 1;
        }
    }
    fs::remove_dir(&root).with_context(|| format!("remove {}", root.display()))?;
    Ok(removed)
}

fn members(path: &Path) -> Vec<u32> {
    let text = fs::read_to_string(path.join("cgroup.procs")).unwrap_or_default();
    text.lines().filter_map(|line| line.parse().ok()).collect()
}

fn remove(path: &Path) -> anyhow::Result<()> {
    // Another cleanup may already have removed the cgroup.
    if !path.exists() {
        return Ok(());
    }
    fs::write(path.join("cgroup.kill"), "1").with_context(|| format!("kill cgroup {}", path.display()))?;
    for _ in 0..400 {
        if fs::remove_dir(path).is_ok() {
            return Ok(());
        }
        clock::pause(Duration::from_millis(10));
    }
    bail!("cannot remove cgroup {}: processes {:?} are still running", path.display(), members(path))
}
