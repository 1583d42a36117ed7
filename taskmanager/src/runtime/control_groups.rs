//! Gives each executor a control group, if a cgroup v2 is delegated to the task manager.
//!
//! A group that passes controllers on to sub-groups may hold no process. The agent therefore moves into `agent`, and
//! the executors' groups are its siblings.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tidemill_machine::{field, own_group};
use tracing::{info, warn};

use super::usage_watch::ResourceLimits;

const AGENT: &str = "agent";

/// The beginning of the name of an executor's group.
const EXECUTOR: &str = "executor-";

/// Killed processes need a moment to leave their group.
const REMOVAL_TRIES: u32 = 200;

const REMOVAL_PAUSE: Duration = Duration::from_millis(10);

/// An executor's `cpu.weight` for each of its slots.
const WEIGHT_PER_SLOT: u64 = 10;

/// The highest `cpu.weight`. The agent has it, so that it answers the leader however busy its executors are.
const WEIGHT_MAX: u64 = 10_000;

/// The group below which the task manager may create groups.
#[derive(Debug, Clone)]
pub(crate) struct DelegatedCgroup(PathBuf);

impl DelegatedCgroup {
    /// Moves this process into its sub-group, and ends what an earlier task manager has left. Returns `None` if no
    /// usable group is delegated.
    pub(super) async fn enter() -> Option<Self> {
        let own = own_group()?;
        let folder = own.parent().filter(|_| own.ends_with(AGENT)).unwrap_or(&own);
        // A desktop's user owns the group of a terminal too, which is not the task manager's to divide.
        if !is_delegated(folder) || read(&own, "cgroup.procs").trim() != std::process::id().to_string() {
            return None;
        }
        if let Err(error) = divide(folder) {
            warn!("cannot create executor cgroups in {folder:?}: {error}; enforcing limits by polling");
            return None;
        }
        if let Err(error) = share_processors(folder) {
            info!(
                "executors get processor time by their threads, not by their slots: {error}; delegate the controller cpu"
            );
        }
        for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
            if entry.file_name().as_encoded_bytes().starts_with(EXECUTOR.as_bytes()) {
                ExecutorCgroup(entry.path()).remove().await;
            }
        }
        info!("executors get control groups in {folder:?}");
        Some(Self(folder.to_owned()))
    }

    /// Creates a group with `limits`, and the weight of `slots`. Also returns the file into which a process writes `0` to
    /// enter the group.
    pub(super) fn create(&self, name: &str, limits: ResourceLimits, slots: u64) -> io::Result<(ExecutorCgroup, File)> {
        let group = ExecutorCgroup(self.0.join(format!("{EXECUTOR}{name}")));
        fs::create_dir(&group.0)?;
        // The file is missing if the controller is not delegated.
        let _no_weight = group.write("cpu.weight", slots.saturating_mul(WEIGHT_PER_SLOT).min(WEIGHT_MAX));
        if let Some(bytes) = limits.memory_bytes {
            group.write("memory.max", bytes)?;
            group.write("memory.oom.group", 1)?;
            // The file is missing if the kernel does not account for swap.
            let _no_swap = group.write("memory.swap.max", 0);
        }
        if let Some(threads) = limits.threads {
            // One more thread lets the watcher see the excess, and explain it.
            group.write("pids.max", threads + 1)?;
        }
        let entrance = File::options().write(true).open(group.0.join("cgroup.procs"))?;
        Ok((group, entrance))
    }
}

/// Systemd marks a delegated group from version 251 on. Any manager gives it to the service's user.
fn is_delegated(folder: &Path) -> bool {
    let mut mark = [0];
    let is_marked = rustix::fs::getxattr(folder, "user.delegate", &mut mark[..]).is_ok() && mark == *b"1";
    let user = rustix::process::geteuid();
    is_marked || (!user.is_root() && fs::metadata(folder).is_ok_and(|folder| folder.uid() == user.as_raw()))
}

fn divide(folder: &Path) -> io::Result<()> {
    let controllers = read(folder, "cgroup.controllers");
    if !["memory", "pids"].iter().all(|needed| controllers.split_whitespace().any(|listed| listed == *needed)) {
        return Err(io::Error::other("the controllers memory and pids are not both delegated"));
    }
    fs::create_dir_all(folder.join(AGENT))?;
    fs::write(folder.join(AGENT).join("cgroup.procs"), "0")?;
    fs::write(folder.join("cgroup.subtree_control"), "+memory +pids")
}

fn share_processors(folder: &Path) -> io::Result<()> {
    fs::write(folder.join("cgroup.subtree_control"), "+cpu")?;
    fs::write(folder.join(AGENT).join("cpu.weight"), WEIGHT_MAX.to_string())
}

/// Returns an empty string for a file that cannot be read.
fn read(folder: &Path, file: &str) -> String {
    fs::read_to_string(folder.join(file)).unwrap_or_default()
}

/// The group of an executor and its descendants. Dropping it removes it if it is empty.
#[derive(Debug)]
pub(super) struct ExecutorCgroup(PathBuf);

impl ExecutorCgroup {
    fn write(&self, file: &str, value: u64) -> io::Result<()> {
        fs::write(self.0.join(file), value.to_string())
    }

    /// Kills all members at once, however fast they fork. Before Linux 5.14, only the search for orphans ends them.
    pub(super) fn kill(&self) {
        let _unsupported = self.write("cgroup.kill", 1);
    }

    /// Tells whether the kernel has killed the members at this group's own memory limit.
    pub(super) fn ran_out_of_memory(&self) -> bool {
        let events = read(&self.0, "memory.events");
        ["oom ", "oom_kill "].iter().all(|event| field(&events, event).is_some_and(|count| count > 0))
    }

    /// Tells whether the members have reached this group's own limit on threads. Needs Linux 6.1.
    pub(super) fn ran_out_of_threads(&self) -> bool {
        let number = |file| read(&self.0, file).trim().parse::<u64>().ok();
        number("pids.peak").zip(number("pids.max")).is_some_and(|(peak, limit)| peak >= limit)
    }

    /// Kills the members and removes the group.
    pub(super) async fn remove(self) {
        self.kill();
        for _ in 0..REMOVAL_TRIES {
            if !fs::remove_dir(&self.0).is_err_and(|error| error.kind() == io::ErrorKind::ResourceBusy) {
                return;
            }
            tokio::time::sleep(REMOVAL_PAUSE).await;
        }
        warn!("cannot remove {:?}: a process outlives SIGKILL; check for a hanging file system", self.0);
    }
}

impl Drop for ExecutorCgroup {
    fn drop(&mut self) {
        let _gone_or_busy = fs::remove_dir(&self.0);
    }
}
