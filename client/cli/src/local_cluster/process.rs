//! Spawns, identifies and signals the detached processes of a local cluster.

use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use serde::{Deserialize, Serialize};

/// Identity of a process that stays unique when pids are reused.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ProcessIdentity {
    /// The process id.
    pub pid: u32,
    /// Start time, in clock ticks since boot.
    pub started: u64,
    /// The kernel's boot id.
    pub boot: String,
}

impl ProcessIdentity {
    /// Identifies the process that currently has this pid.
    pub(super) fn of(pid: u32) -> io::Result<Self> {
        let stat = fs::read_to_string(format!("/proc/{pid}/stat"))?;
        let gone = || io::Error::other(format!("process {pid} has ended"));
        let started = parse_stat(&stat).ok_or_else(gone)?;
        Ok(Self { pid, started, boot: boot_id() })
    }

    /// Returns whether the process is running. A zombie whose threads have all exited is not running.
    #[must_use]
    pub fn is_running(&self) -> bool {
        Self::of(self.pid).is_ok_and(|found| found == *self)
    }

    /// Signals the process, unless it has exited.
    pub(super) fn signal(&self, signal: Signal) -> io::Result<()> {
        let Some(pid) = i32::try_from(self.pid).ok().and_then(Pid::from_raw) else {
            return Err(io::Error::other(format!("{} is not a process id", self.pid)));
        };
        if !self.is_running() {
            return Ok(());
        }
        match kill_process(pid, signal) {
            Ok(()) | Err(rustix::io::Errno::SRCH) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}

/// Spawns a program that outlives its parent: in its own process group, without input, with all output in `log`.
pub(super) fn spawn(program: &Path, arguments: &[String], directory: &Path, log: &Path) -> io::Result<Child> {
    let log = OpenOptions::new().create(true).append(true).open(log)?;
    Command::new(program)
        .args(arguments)
        .current_dir(directory)
        .stdin(Stdio::null())
        .stdout(log.try_clone()?)
        .stderr(log)
        .process_group(0)
        .spawn()
}

/// Parses the start time from a `stat` file. Returns `None` for an exited process or malformed text.
fn parse_stat(stat: &str) -> Option<u64> {
    // The second field is the program name in parentheses, which may contain spaces and parentheses.
    let (_, fields) = stat.rsplit_once(')')?;
    let mut fields = fields.split_whitespace();
    let state = fields.next()?;
    // The state was field 3; the number of threads is field 20, the start time field 22.
    let threads: u32 = fields.nth(16)?.parse().ok()?;
    let started = fields.nth(1)?.parse().ok()?;
    // The main thread of a killed process may exit first. The remaining threads still hold the ports and locks.
    let ended = matches!(state, "Z" | "X") && threads <= 1;
    (!ended).then_some(started)
}

fn boot_id() -> String {
    fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default().trim().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proc_stat_parser_accepts_parentheses_in_a_process_name() {
        let stat = "12 (a) b) S 1 12 12 0 -1 4194560 1 0 0 0 0 0 0 0 20 0 1 0 8675309 1000 200 18446744073709551615";
        assert_eq!(parse_stat(stat), Some(8_675_309));
        assert_eq!(parse_stat(&stat.replace(" S ", " Z ")), None);
        let ending = stat.replace(" S ", " Z ").replace(" 20 0 1 0 ", " 20 0 2 0 ");
        assert_eq!(parse_stat(&ending), Some(8_675_309), "another thread has yet to end");
        assert_eq!(parse_stat("12 (a"), None);
    }

    #[test]
    fn reused_pid_is_not_mistaken_for_the_process() {
        let own = ProcessIdentity::of(std::process::id()).unwrap();
        assert!(own.is_running());
        let other = ProcessIdentity { started: own.started + 1, ..own.clone() };
        assert!(!other.is_running());
        // A delivered signal would kill this test.
        other.signal(Signal::KILL).unwrap();
    }

    #[test]
    fn a_killed_child_counts_as_ended_before_it_is_waited_for() {
        let directory = tempfile::tempdir().unwrap();
        let arguments = ["1000".to_owned()];
        let mut child =
            spawn(Path::new("/bin/sleep"), &arguments, directory.path(), &directory.path().join("log")).unwrap();
        let identity = ProcessIdentity::of(child.id()).unwrap();
        identity.signal(Signal::KILL).unwrap();
        while identity.is_running() {
            std::thread::yield_now();
        }
        child.wait().unwrap();
    }
}
