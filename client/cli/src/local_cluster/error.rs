//! Errors of local clusters.

use std::io;
use std::path::PathBuf;

use super::layout::ProcessName;
use tidemill_job_client as job_client;

/// Failure of a local cluster operation.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The keys cannot be created.
    #[error(transparent)]
    Security(#[from] tidemill_security::Error),
    /// TLS was requested for an existing cluster that was started without it.
    #[error("cannot start cluster in {} with TLS: the cluster exists without TLS; start it without --tls, then run \
         `tidemill cluster secure`", dir.display())]
    WithoutTls {
        /// The cluster's folder.
        dir: PathBuf,
    },
    /// A system call failed.
    #[error("cannot {action} {}: {source}; check the path", path.display())]
    Io {
        /// Failed operation, as a verb.
        action: &'static str,
        /// The file or folder.
        path: PathBuf,
        /// Underlying error.
        #[source]
        source: io::Error,
    },
    /// No ports are free.
    #[error("cannot choose ports of 127.0.0.1: {source}")]
    Ports {
        /// Underlying error.
        #[source]
        source: io::Error,
    },
    /// The number of processes is out of range.
    #[error(
        "cannot start {coordinators} coordinators and {task_managers} task managers: a local cluster has at least 1 \
         coordinator and at most {limit} processes"
    )]
    Size {
        /// Requested number of coordinators.
        coordinators: u32,
        /// Requested number of task managers.
        task_managers: u32,
        /// Maximum total number of processes.
        limit: u32,
    },
    /// `cluster.toml` is malformed or has an unsupported version.
    #[error("cannot read {}: {reason}; restore the file, or use another --dir", path.display())]
    Malformed {
        /// Path of `cluster.toml`.
        path: PathBuf,
        /// Parse error or version mismatch.
        reason: String,
    },
    /// There is no cluster in the folder.
    #[error("cannot find a local cluster in {}; start one with `tidemill cluster start --dir {}`", dir.display(), dir.display())]
    Absent {
        /// Cluster folder.
        dir: PathBuf,
    },
    /// The cluster is already running.
    #[error(
        "cannot start local cluster in {}: the cluster is already running ({processes}); stop it first with `tidemill \
         cluster stop --dir {}`",
        dir.display(), dir.display()
    )]
    AlreadyRunning {
        /// Cluster folder.
        dir: PathBuf,
        /// Names and pids of the running processes.
        processes: String,
    },
    /// Another command holds the folder's lock.
    #[error("cannot lock {}: another `tidemill cluster` command is using this folder; try again when it is done", dir.display())]
    Locked {
        /// Cluster folder.
        dir: PathBuf,
    },
    /// The requested size differs from the existing cluster's.
    #[error(
        "cannot start local cluster in {}: the cluster was created with {existing} {what}, not {given}; leave the \
         option out, or use another --dir",
        dir.display()
    )]
    Different {
        /// Cluster folder.
        dir: PathBuf,
        /// Name of the differing parameter.
        what: &'static str,
        /// Value in the existing cluster.
        existing: u32,
        /// Requested value.
        given: u32,
    },
    /// A `-D` option is invalid.
    #[error(transparent)]
    Setting(#[from] tidemill_model::config::Error),
    /// A server binary is missing.
    #[error(
        "cannot find {}: not in {}; install with\n  {install}\nor set TIDEMILL_BIN_DIR to the folder that has the \
         programs",
        names.join(" and "), tried.iter().map(|dir| dir.display().to_string()).collect::<Vec<_>>().join(", ")
    )]
    ProgramMissing {
        /// Missing binaries.
        names: Vec<&'static str>,
        /// Folders searched.
        tried: Vec<PathBuf>,
        /// Commands that install the binaries.
        install: String,
    },
    /// The cluster has no such process.
    #[error("cannot find process {name} in this cluster")]
    UnknownProcess {
        /// Requested name.
        name: ProcessName,
    },
    /// A process exited during startup.
    #[error("cannot start {name}: the process ended with {status}; its log {} ends with:\n{tail}", log.display())]
    Exited {
        /// Process name.
        name: ProcessName,
        /// Exit status.
        status: String,
        /// Path of the log.
        log: PathBuf,
        /// The log's last lines.
        tail: String,
    },
    /// A process did not become ready in time.
    #[error("cannot start {name}: the process is not ready after {seconds} s; its log {} ends with:\n{tail}", log.display())]
    NotReady {
        /// Process name.
        name: ProcessName,
        /// Time waited.
        seconds: u64,
        /// Path of the log.
        log: PathBuf,
        /// The log's last lines.
        tail: String,
    },
    /// Task managers started but did not register with the leader in time.
    #[error("cannot start local cluster: only {registered} of {wanted} task slots are registered after {seconds} s; see \
         the logs in {}", logs.display())]
    NotRegistered {
        /// Number of registered slots.
        registered: u32,
        /// Number of expected slots.
        wanted: u32,
        /// Time waited.
        seconds: u64,
        /// Log folder.
        logs: PathBuf,
    },
    /// A process did not exit in time.
    #[error("cannot stop {name}: process {pid} still runs after SIGKILL; its state is in /proc/{pid}/status")]
    Unstoppable {
        /// Process name.
        name: ProcessName,
        /// Process id.
        pid: u32,
    },
    /// A request to the running coordinators failed.
    #[error(transparent)]
    Client(#[from] job_client::Error),
}

impl Error {
    /// Returns a function that adds the action and path to an I/O error.
    pub(super) fn io(action: &'static str, path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Self {
        let path = path.into();
        move |source| Self::Io { action, path, source }
    }
}
