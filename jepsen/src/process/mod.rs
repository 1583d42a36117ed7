//! Starts and tracks a run's processes, each in its host's network and, if available, its host's cgroup.

pub mod cgroup;
pub mod procfs;

use std::fs::File;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};

use anyhow::Context;
use rustix::process::{Pid, Signal};

use crate::clock;
use crate::host::Host;
use crate::topo::NetworkNamespaceChoice;
use cgroup::Cgroup;

#[derive(Debug)]
pub struct Program {
    pub path: PathBuf,
    pub arguments: Vec<String>,
    /// Variables added to the inherited environment.
    pub environment: Vec<(String, String)>,
}

/// One incarnation of a process.
#[derive(Debug)]
pub struct Process {
    pub host: Host,
    /// Start count on this host, beginning at 1.
    pub incarnation: u32,
    pub id: u32,
    /// Start time in monotonic nanoseconds.
    pub started: u64,
    child: Child,
}

impl Process {
    /// Starts a program on a host; its output goes to `logs/<host>-<incarnation>.{out,err}`.
    pub fn start(
        host: Host,
        incarnation: u32,
        program: &Program,
        entrance: &NetworkNamespaceChoice,
        cgroup: Option<&Cgroup>,
        logs: &Path,
    ) -> anyhow::Result<Self> {
        let log = |kind: &str| File::create(logs.join(format!("{host}-{incarnation}.{kind}"))).context("create a log");
        let mut command = match cgroup {
            None => Command::new(&program.path),
            Some(cgroup) => {
                // The shell joins the cgroup before `exec`, so the program never runs outside it.
                let mut shell = Command::new("/bin/sh");
                shell.args(["-c", r#"echo $$ >"$0" && exec "$@""#]).arg(cgroup.processes()).arg(&program.path);
                shell
            }
        };
        command.args(&program.arguments).envs(program.environment.iter().map(|(key, value)| (key, value)));
        command.stdin(Stdio::null()).stdout(log("out")?).stderr(log("err")?).process_group(0);
        let child = entrance.within(|| command.spawn().with_context(|| format!("start {}", program.path.display())))?;
        Ok(Self { host, incarnation, id: child.id(), started: clock::now(), child })
    }

    /// Returns the exit status, or `None` while the process runs.
    pub fn exited(&mut self) -> anyhow::Result<Option<ExitStatus>> {
        self.child.try_wait().with_context(|| format!("wait for process {}", self.id))
    }

    pub fn signal(&self, signal: Signal) -> anyhow::Result<()> {
        let process_id = i32::try_from(self.id).ok().and_then(Pid::from_raw).context("a process id")?;
        rustix::process::kill_process(process_id, signal).with_context(|| format!("signal {} ({})", self.host, self.id))
    }

    /// Kills the process and waits for its exit status.
    pub fn kill(&mut self) -> anyhow::Result<ExitStatus> {
        self.child.kill().with_context(|| format!("kill {} ({})", self.host, self.id))?;
        self.child.wait().with_context(|| format!("wait for {} ({})", self.host, self.id))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // SIGKILL fails only if the process has already exited.
        drop(self.child.kill().and_then(|()| self.child.wait()));
    }
}

pub fn ended(status: ExitStatus) -> String {
    match (status.signal(), status.code()) {
        (Some(signal), _) => format!("signal {signal}"),
        (None, Some(code)) => format!("exit code {code}"),
        (None, None) => "an unknown end".to_owned(),
    }
}

/// Makes the harness the subreaper of the run's orphaned processes.
pub fn adopt_orphans() -> anyhow::Result<()> {
    let own = rustix::process::getpid();
    rustix::process::set_child_subreaper(Some(own)).context("become the reaper of orphans")
}
