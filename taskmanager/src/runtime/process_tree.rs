//! Finds the descendants of executors, and ends those that an executor leaves behind.
//!
//! The agent is a subreaper, so it becomes the parent of each orphan. An executor's descendants inherit its tag, which
//! tells whose orphan a process is. The tag is the limit on file locks: Linux does not enforce that limit, and shows it
//! to all users.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Child;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rustix::process::{Pid, Resource, Rlimit, Signal, WaitOptions, getrlimit, setrlimit};
use tidemill_machine::field;

/// Pause between two rounds of ending orphans. Each round reaches one more generation.
const ROUND: Duration = Duration::from_millis(2);

/// Bounds the wait for a process that hangs in the kernel. The next executor's end tries again.
const ROUNDS_MAX: u32 = 1000;

/// The agent's executors with their tags, and the children that it had at its start, with `None`.
static KNOWN: Mutex<KnownProcess> = Mutex::new(BTreeMap::new());

type KnownProcess = BTreeMap<u32, Option<u64>>;

fn known() -> MutexGuard<'static, KnownProcess> {
    KNOWN.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Makes this process the parent of its descendants' orphans.
pub(super) fn adopt_orphans() -> io::Result<()> {
    known().extend(children(std::process::id()).into_iter().map(|child| (child, None)));
    Ok(rustix::process::set_child_subreaper(Some(rustix::process::getpid()))?)
}

/// Returns the environment variable that marks the processes of jobs, and its value for a task manager's folder. Paths
/// repeat in containers, so the value is the folder's device and inode.
pub(super) fn mark(folder: &Path) -> io::Result<(&'static str, String)> {
    fs::metadata(folder).map(|folder| ("TIDEMILL_WORKER", format!("{}:{}", folder.dev(), folder.ino())))
}

/// Kills the processes that outlived a killed task manager with this folder. The caller holds the folder's lock.
pub(super) fn end_leftovers(folder: &Path) -> io::Result<()> {
    let (name, value) = mark(folder)?;
    let mark = format!("{name}={value}");
    for entry in fs::read_dir("/proc")?.flatten() {
        let Some(process) = entry.file_name().to_str().and_then(|id| Pid::from_raw(id.parse().ok()?)) else { continue };
        let environment = fs::read(entry.path().join("environ")).unwrap_or_default();
        if environment.split(|byte| *byte == 0).any(|pair| pair == mark.as_bytes()) {
            tracing::info!(process_id = process.as_raw_nonzero(), "killing a process that an earlier job left behind");
            let _gone = rustix::process::kill_process(process, Signal::KILL);
        }
    }
    Ok(())
}

/// Starts an executor. The lock keeps [`end_orphans`] from taking it for an orphan.
pub(super) fn start(tag: u64, spawn: impl FnOnce() -> io::Result<Child>) -> io::Result<Child> {
    let mut known = known();
    let child = spawn()?;
    known.insert(child.id(), Some(tag));
    Ok(child)
}

/// Reaps an executor that has exited.
pub(super) fn reap(child: &mut Child) -> io::Result<std::process::ExitStatus> {
    let mut known = known();
    known.remove(&child.id());
    child.wait()
}

/// Kills and reaps the descendants of executors that have ended.
pub(super) async fn end_orphans() {
    for _ in 0..ROUNDS_MAX {
        if !kill_orphans() {
            return;
        }
        tokio::time::sleep(ROUND).await;
    }
    tracing::warn!("cannot kill the processes that a job left behind; check for a hanging file system");
}

/// Returns whether there were any.
fn kill_orphans() -> bool {
    let known = known();
    let is_left = |orphan: &u32| tag_of(*orphan).is_none_or(|tag| !known.values().any(|live| *live == Some(tag)));
    let orphans: Vec<Pid> = living_orphans(&known).into_iter().filter(is_left).filter_map(pid).collect();
    for &orphan in &orphans {
        // A failure leaves the orphan for the next round.
        let _killed = rustix::process::kill_process(orphan, Signal::KILL);
    }
    !orphans.is_empty()
}

/// Reaps the orphans that have ended, and returns the others.
fn living_orphans(known: &KnownProcess) -> Vec<u32> {
    let lives = |orphan: Pid| matches!(rustix::process::waitpid(Some(orphan), WaitOptions::NOHANG), Ok(None));
    let is_orphan = |child: &u32| !known.contains_key(child) && pid(*child).is_some_and(lives);
    children(std::process::id()).into_iter().filter(is_orphan).collect()
}

fn pid(process: u32) -> Option<Pid> {
    Pid::from_raw(process.try_into().ok()?)
}

/// Gives this process and its descendants a tag. Makes only system calls.
pub(super) fn set_tag(tag: u64) {
    // A lower hard limit must not keep a job from starting. Its orphans then end with the next executor that ends.
    let _too_high = setrlimit(Resource::Locks, Rlimit { current: Some(tag), ..getrlimit(Resource::Locks) });
}

fn tag_of(process: u32) -> Option<u64> {
    field(&fs::read_to_string(format!("/proc/{process}/limits")).ok()?, "Max file locks")
}

fn children(process: u32) -> Vec<u32> {
    let threads = fs::read_dir(format!("/proc/{process}/task")).into_iter().flatten().flatten();
    let lists: Vec<String> =
        threads.filter_map(|thread| fs::read_to_string(thread.path().join("children")).ok()).collect();
    lists.iter().flat_map(|list| list.split_whitespace()).filter_map(|child| child.parse().ok()).collect()
}

/// Returns an executor, followed by its orphans and the descendants of both.
pub(super) fn members(executor: u32) -> Vec<u32> {
    let mut members = vec![executor];
    let known = known();
    if let Some(&Some(tag)) = known.get(&executor) {
        members.extend(living_orphans(&known).into_iter().filter(|orphan| tag_of(*orphan) == Some(tag)));
    }
    drop(known);
    let mut next = 0;
    while let Some(&member) = members.get(next) {
        members.extend(children(member));
        next += 1;
    }
    members
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt;

    use super::*;

    #[test]
    fn only_this_task_managers_leftover_processes_are_killed() {
        let folders = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let [mut own, mut other] = folders.each_ref().map(|folder| {
            let mut shell = std::process::Command::new("sh");
            shell.args(["-c", "echo; read line"]).envs([mark(folder.path()).unwrap()]);
            let mut shell =
                shell.stdin(std::process::Stdio::piped()).stdout(std::process::Stdio::piped()).spawn().unwrap();
            io::Read::read_exact(shell.stdout.as_mut().unwrap(), &mut [0]).unwrap();
            shell
        });
        end_leftovers(folders[0].path()).unwrap();
        assert_eq!([own.wait().unwrap().signal(), other.wait().unwrap().signal()], [Some(9), None]);
    }
}
