//! Starts task managers: correctly configured, without the checkpoint mount, or with a duplicate name.

use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};

use super::Cluster;
use crate::disk::mount_path;
use crate::host::{DATA_PORTS, HTTP_PORTS, Host};
use crate::process::{Process, Program};

/// Arguments of `unshare`, to be followed by a folder and a program. Only that program sees the folder as empty.
/// Outside unmounts still propagate to the program.
const APART: [&str; 6] = ["--mount", "--propagation", "slave", "sh", "-c", r#"mount -t tmpfs tmpfs "$0" && exec "$@""#];

/// Probes whether a program can run in its own mount namespace.
pub(crate) fn trial() -> anyhow::Result<()> {
    let folder = std::env::temp_dir().display().to_string();
    crate::topo::command::run("unshare", &[&APART[..], &[&folder, "true"]].concat(), "").map(drop)
}

impl Cluster {
    pub(super) fn task_manager(&self, host: Host) -> Program {
        self.program(host, &self.binaries.task_manager, &self.task_manager_options(host, &self.data(host)))
    }

    fn task_manager_options(&self, host: Host, folder: &Path) -> Vec<String> {
        let coordinators: Vec<String> = self.addresses().into_values().collect();
        let mut options = vec![
            format!("taskmanager.resource-id={host}"),
            format!("taskmanager.dir={}", folder.display()),
            format!("taskmanager.bind-host={}", self.net.listens(host)),
            format!("taskmanager.host={}", self.host_name(host)),
            format!("events.dir={}", self.folders.events.display()),
            format!("taskmanager.data.port={}", DATA_PORTS[0]),
            format!("taskmanager.http.port={}", HTTP_PORTS[0]),
            format!("taskmanager.numberOfTaskSlots={}", self.slots),
            format!("coordinator.addresses={}", coordinators.join(",")),
        ];
        options.extend(self.zone(host).map(|zone| format!("taskmanager.zone={zone}")));
        options
    }

    /// Starts a task manager that sees an empty checkpoint folder, and returns its process id.
    pub fn start_unmounted(&mut self, host: Host) -> anyhow::Result<u32> {
        let folder = self.checkpoints();
        let ordinary = self.task_manager(host);
        let paths = [&folder, &ordinary.path].map(|path| path.display().to_string());
        let arguments = APART.map(str::to_owned).into_iter().chain(paths).chain(ordinary.arguments).collect();
        let environment = ordinary.environment.into_iter().chain(self.preloaded(host)).collect();
        self.launch(host, &Program { path: PathBuf::from("unshare"), arguments, environment })?;
        let id = self.process(host).context("it was started")?.id;
        self.until_registered(host, id)?;
        let process = procfs::process::Process::new(id.cast_signed());
        let mounts = process.and_then(|process| process.mountinfo()).context("read the mounts of a process")?;
        let mut temporary = mounts.iter().filter(|mount| mount.fs_type == "tmpfs");
        let hidden = temporary.any(|mount| mount_path(&mount.mount_point.to_string_lossy()) == folder);
        ensure!(hidden, "hide {} from process {id} on {host}: it sees what others see", folder.display());
        Ok(id)
    }

    /// Starts a second task manager on a host, with the same name as the first.
    pub fn start_second(&mut self, host: Host) -> anyhow::Result<Process> {
        let mut options = self.task_manager_options(host, &self.folders.data.join(format!("{host}-second")));
        let (data, http) = (DATA_PORTS[1], HTTP_PORTS[1]);
        options.extend([format!("taskmanager.data.port={data}"), format!("taskmanager.http.port={http}")]);
        let program = self.program(host, &self.binaries.task_manager, &options);
        self.begin(host, &program)
    }

    /// Waits until `process` is the only task manager registered under the host's name.
    pub fn until_registered(&mut self, host: Host, process: u32) -> anyhow::Result<()> {
        self.until(&format!("process {process} is registered as {host}"), |cluster| {
            let Ok(status) = cluster.leader_status() else { return Ok(None) };
            let known = status.task_managers.iter().filter(|known| known.name.0 == host.to_string());
            Ok((known.map(|known| known.process_id).collect::<Vec<_>>() == [process]).then_some(()))
        })
    }
}
