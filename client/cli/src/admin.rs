//! `tidemill admin backup`, `restore` and `recover`.
//!
//! `restore` and `recover` work on the data directory of a stopped coordinator. They delegate to
//! `tidemill-coordinator`, which owns the storage format.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::{Command, ExitCode};

use clap::{Args, Subcommand};
use serde_json::json;

use super::connect::target_client;
use super::error::Error;
use super::local_cluster::Programs;
use super::output::print;
use super::shared_arguments::ClusterOrDirArguments;

/// Backup and disaster recovery commands.
#[derive(Debug, Subcommand)]
pub(super) enum AdminCommand {
    /// Write the cluster state, including artifacts, to a file.
    #[command(after_help = "\
The file appears only when complete, and has a checksum. Checkpoints and output are not included.

Example:
  tidemill admin backup /backup/tidemill-$(date +%F)")]
    Backup(BackupCommand),
    /// Create a new cluster from a backup, in the empty data directory of a stopped coordinator.
    #[command(after_help = "\
Says what is lost and what may be repeated, and asks for a sentence to be typed (or passed as --confirm). The new \
cluster has an id of its own: old coordinators and task managers that were not restarted are refused.

Example:
  tidemill admin restore /backup/tidemill-2026-01-31 --dir /var/lib/tidemill --name c1 --raft c1:6124 --client c1:6123")]
    Restore(RestoreCommand),
    /// Create a new cluster from one surviving coordinator after a permanent loss of quorum.
    #[command(after_help = "\
Only when no majority can ever come back: with a majority, start the others, or use `tidemill cluster replace`. Run it \
on the data directory of the survivor whose log ends last (compare what it prints without --force-new-cluster on each), \
while no coordinator runs. Says what is lost and what may be repeated, and asks for a sentence to be typed.

Example:
  tidemill admin recover --dir /var/lib/tidemill
  tidemill admin recover --dir /var/lib/tidemill --force-new-cluster")]
    Recover(RecoverCommand),
}

/// Arguments of `admin backup`.
#[derive(Debug, Args)]
pub(super) struct BackupCommand {
    #[command(flatten)]
    pub(super) target: ClusterOrDirArguments,
    /// The file to write, which must not exist.
    #[arg(value_name = "FILE")]
    pub(super) file: PathBuf,
    /// Print JSON.
    #[arg(long)]
    pub(super) json: bool,
}

/// Arguments of `admin restore`.
#[derive(Debug, Args)]
pub(super) struct RestoreCommand {
    /// Backup file.
    #[arg(value_name = "FILE")]
    pub(super) file: PathBuf,
    /// The coordinator's data directory, which must be empty, except for a secured cluster's cluster.key.
    #[arg(long, value_name = "DIR")]
    pub(super) dir: PathBuf,
    /// The coordinator's name (`coordinator.name`).
    #[arg(long)]
    pub(super) name: String,
    /// Address advertised to other coordinators.
    #[arg(long, value_name = "HOST:PORT")]
    pub(super) raft: String,
    /// Address advertised to clients and task managers.
    #[arg(long, value_name = "HOST:PORT")]
    pub(super) client: String,
    /// Verify the backup and the checkpoints beside the running cluster. The new cluster takes over no job.
    #[arg(long, conflicts_with = "take_over")]
    rehearse: bool,
    #[command(flatten)]
    decisions: JobRecoveryArguments,
}

/// Arguments of `admin recover`.
#[derive(Debug, Args)]
pub(super) struct RecoverCommand {
    /// Data directory of the surviving coordinator.
    #[arg(long, value_name = "DIR")]
    pub(super) dir: PathBuf,
    /// Perform the recovery; without this flag the command is a dry run.
    #[arg(long)]
    pub(super) force_new_cluster: bool,
    #[command(flatten)]
    decisions: JobRecoveryArguments,
}

/// The operator's decisions in `admin restore` and `admin recover`.
#[derive(Debug, Args)]
struct JobRecoveryArguments {
    /// Start this job again although it may have ended, which may repeat output; may be given several times.
    #[arg(long, value_name = "JOB_ID")]
    resume: Vec<String>,
    /// Go on although the old cluster still seems to run. Its jobs then fail.
    #[arg(long)]
    take_over: bool,
    /// Confirmation phrase; skips the prompt.
    #[arg(long, value_name = "TEXT")]
    confirm: Option<String>,
}

pub(super) async fn backup(before_command: Option<Vec<String>>, command: BackupCommand) -> Result<ExitCode, Error> {
    let summary = target_client(command.target, before_command)?.backup(&command.file).await?;
    let file = command.file.display();
    print(&if command.json {
        let summary = json!({
            "file": file.to_string(),
            "cluster": summary.cluster.to_string(),
            "log_index": summary.log_index,
            "jobs": summary.jobs,
            "blobs": summary.blobs,
            "bytes": summary.bytes,
        });
        format!("{summary:#}\n")
    } else {
        let cluster = summary.cluster;
        let index = summary.log_index;
        let jobs = summary.jobs;
        let blobs = summary.blobs;
        format!(
            "wrote {file}: cluster {cluster} up to log index {index}, {jobs} jobs, {blobs} blobs, {} bytes\n",
            summary.bytes
        )
    })
}

/// Runs `tidemill-coordinator restore`.
pub(super) fn restore(command: RestoreCommand) -> Result<ExitCode, Error> {
    let RestoreCommand { file, dir, name, raft, client, rehearse, decisions } = command;
    let mut arguments: Vec<OsString> = vec!["restore".into(), file.into(), "--dir".into(), dir.into()];
    for (key, value) in [("--name", name), ("--raft", raft), ("--client", client)] {
        arguments.extend([key.into(), value.into()]);
    }
    arguments.extend(rehearse.then(|| "--rehearse".into()));
    run_coordinator(arguments, decisions)
}

/// Runs `tidemill-coordinator recover`.
pub(super) fn recover(command: RecoverCommand) -> Result<ExitCode, Error> {
    let mut arguments: Vec<OsString> = vec!["recover".into(), "--dir".into(), command.dir.into()];
    if command.force_new_cluster {
        arguments.push("--force-new-cluster".into());
    }
    run_coordinator(arguments, command.decisions)
}

fn run_coordinator(mut arguments: Vec<OsString>, decisions: JobRecoveryArguments) -> Result<ExitCode, Error> {
    let JobRecoveryArguments { resume, take_over, confirm } = decisions;
    arguments.extend(take_over.then(|| "--take-over".into()));
    for (flag, values) in [("--resume", resume), ("--confirm", Vec::from_iter(confirm))] {
        arguments.extend(values.into_iter().flat_map(|value| [flag.into(), value.into()]));
    }
    let program = Programs::find()?.coordinator;
    let failed = |reason: String| Error::Program { program: program.display().to_string(), reason };
    let status = Command::new(&program).args(arguments).status().map_err(|error| failed(error.to_string()))?;
    let code = status.code().and_then(|code| u8::try_from(code).ok());
    code.map(ExitCode::from).ok_or_else(|| failed(format!("the coordinator's program ended with {status}")))
}
