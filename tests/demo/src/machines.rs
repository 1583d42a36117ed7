//! A local cluster of three machines. Each is a zone with a coordinator and a task manager.

use std::fmt;
use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;

use anyhow::{Context, Result, ensure};
use rustix::io::Errno;
use rustix::process::{Pid, Signal, kill_process};
use tidemill::job_client::JobDetails;
use tidemill_cli::local_cluster::{LocalCluster, LocalClusterSpec, ProcessName, Programs};

/// Starts the server beside it in the zone of its number. A local cluster gives all its processes the same options.
const LAUNCHER: &str = r#"#!/bin/sh
for word; do
  case $word in coordinator.name=* | taskmanager.resource-id=*) zone=${word%%.*}.zone=machine-${word##*-} ;; esac
done
exec "$(readlink "$0.program")" "$@" -D "$zone"
"#;

/// A machine's number, from 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Machine(u32);

impl Machine {
    pub const ALL: [Self; 3] = [Self(1), Self(2), Self(3)];

    /// Returns the machine of a job. Fails unless all subtasks run there.
    pub fn of_job(details: &JobDetails) -> Result<Self> {
        let hosts: Vec<_> = details.attempts.iter().map(|attempt| Some(&attempt.task_manager.as_ref()?.0)).collect();
        let runs_all = |machine: &Self| hosts.iter().all(|host| *host == Some(&machine.task_manager().to_string()));
        let machine = Self::ALL.into_iter().find(runs_all).filter(|_| details.has_started());
        machine.with_context(|| format!("the job does not run on one machine, but on {hosts:?}"))
    }

    pub async fn of_leader(cluster: &LocalCluster) -> Result<Self> {
        let leader = cluster.wait_for_leader().await?;
        Self::ALL.into_iter().find(|machine| machine.coordinator() == leader).context("find the leader's machine")
    }

    pub fn coordinator(self) -> ProcessName {
        ProcessName::Coordinator(self.0)
    }

    pub fn task_manager(self) -> ProcessName {
        ProcessName::TaskManager(self.0)
    }

    /// Makes this machine's coordinator the leader. Tries again, since another one can win the election on a busy disk.
    pub async fn take_lead(self, cluster: &LocalCluster) -> Result<()> {
        const TRIES: u32 = 5;
        let mut outcome = Ok(());
        for _ in 0..TRIES {
            if Self::of_leader(cluster).await? == self {
                return Ok(());
            }
            outcome = cluster.client().transfer_leader(Some(&self.coordinator().to_string())).await.map(drop);
        }
        outcome?;
        ensure!(Self::of_leader(cluster).await? == self, "{self} did not become the leader");
        Ok(())
    }
}

impl fmt::Display for Machine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "machine-{}", self.0)
    }
}

/// Starts the machines, whose servers end when the cluster is dropped.
pub async fn start(spec: LocalClusterSpec) -> Result<LocalCluster> {
    fs::create_dir_all(&spec.dir)?;
    let dir = spec.dir.canonicalize()?;
    let programs = Programs { coordinator: dir.join("coordinator.sh"), task_manager: dir.join("taskmanager.sh") };
    write_launcher(&programs.coordinator, &spec.programs.coordinator)?;
    write_launcher(&programs.task_manager, &spec.programs.task_manager)?;
    let task_managers = spec.task_managers.or(Some(3));
    let spec = LocalClusterSpec { coordinators: Some(3), task_managers, programs, kill_on_drop: true, ..spec };
    Ok(LocalCluster::start(spec).await?)
}

fn write_launcher(launcher: &Path, program: &Path) -> Result<()> {
    let link = launcher.with_extension("sh.program");
    // An earlier cluster in this folder may have left the link.
    drop(fs::remove_file(&link));
    symlink(program, link)?;
    fs::write(launcher, LAUNCHER)?;
    Ok(fs::set_permissions(launcher, fs::Permissions::from_mode(0o755))?)
}

/// Returns the ids of running servers, followed by the ids of their executors.
pub fn process_ids(cluster: &LocalCluster, servers: &[ProcessName]) -> Result<Vec<u32>> {
    let mut ids = Vec::new();
    for &server in servers {
        ids.push(cluster.pid(server).with_context(|| format!("{server} does not run"))?);
    }
    let all = procfs::process::all_processes()?.flatten().filter_map(|process| process.stat().ok());
    let children = all.filter(|stat| ids.contains(&stat.ppid.cast_unsigned()));
    let children: Vec<u32> = children.map(|stat| stat.pid.cast_unsigned()).collect();
    Ok([ids, children].concat())
}

/// Signals processes without waiting for any. Skips those that have ended, as executors do with their task manager.
pub fn signal_all(process_ids: &[u32], signal: Signal) -> Result<()> {
    for &id in process_ids {
        match kill_process(Pid::from_raw(i32::try_from(id)?).context("0 is no process id")?, signal) {
            Ok(()) | Err(Errno::SRCH) => {}
            Err(error) => return Err(error).with_context(|| format!("signal process {id}")),
        }
    }
    Ok(())
}
