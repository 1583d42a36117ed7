//! The coordinator's process: configuration, signals, exit code.

use std::io::{self, Write};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, bail};
use clap::{Parser, Subcommand};
use tidemill_model::config::Scope;
use tokio::runtime::Handle;
use tokio::signal::unix::{SignalKind, signal};

use crate::runtime::raft::Member;
use crate::runtime::server::{Coordinator, CoordinatorSettings, JobRecoveryArguments, RecoveryPlan, RestoreMode};

/// Log filter used unless `RUST_LOG` is set. Openraft warns about a dead coordinator at every heartbeat; the
/// coordinator itself logs that once.
const FILTER: &str = "info,openraft=error";

/// All acknowledged writes are durable, so a coordinator may exit without closing its log.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(8);

/// Stores the state of a Tidemill cluster and, as leader, manages its jobs.
#[derive(Debug, Parser)]
#[command(version, args_conflicts_with_subcommands = true, subcommand_precedence_over_arg = true)]
struct Arguments {
    #[command(subcommand)]
    offline: Option<OfflineCommand>,
    /// A file of options: TOML, or YAML as in Flink's config.yaml.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// An option that overrides the file.
    #[arg(short = 'D', value_name = "KEY=VALUE")]
    overrides: Vec<String>,
    /// Let any caller do everything, without encryption or authentication, until the cluster is closed.
    #[arg(long)]
    insecure: bool,
}

/// Operations on the data directory of a stopped coordinator, usually run through `tidemill admin`.
#[derive(Debug, Subcommand)]
enum OfflineCommand {
    /// Create a new cluster from a backup, in an empty data directory.
    Restore {
        /// The backup file.
        file: PathBuf,
        /// The data directory.
        #[arg(long)]
        dir: PathBuf,
        /// The coordinator's name.
        #[arg(long)]
        name: String,
        /// The address advertised to other coordinators.
        #[arg(long, value_name = "HOST:PORT")]
        raft: String,
        /// The address advertised to clients and task managers.
        #[arg(long, value_name = "HOST:PORT")]
        client: String,
        /// Verify the backup and the checkpoints, but take over no job.
        #[arg(long, conflicts_with = "take_over")]
        rehearse: bool,
        /// The confirmation phrase; skips the prompt.
        #[arg(long, value_name = "TEXT")]
        confirm: Option<String>,
        #[command(flatten)]
        jobs: JobRecoveryArguments,
    },
    /// Create a new cluster from one surviving coordinator after permanent loss of the quorum.
    Recover {
        /// The survivor's data directory.
        #[arg(long)]
        dir: PathBuf,
        /// Perform the recovery; without this flag, only print the plan.
        #[arg(long)]
        force_new_cluster: bool,
        /// The confirmation phrase; skips the prompt.
        #[arg(long, value_name = "TEXT")]
        confirm: Option<String>,
        #[command(flatten)]
        jobs: JobRecoveryArguments,
    },
}

/// Runs the program `tidemill-coordinator` with the arguments of this process.
pub fn main() -> ExitCode {
    match try_main() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => tidemill_startup::report_failure("tidemill-coordinator", &*error),
    }
}

fn try_main() -> anyhow::Result<()> {
    tidemill_event_log::server_log::init(FILTER);
    let arguments = Arguments::parse();
    #[cfg(feature = "mutants")]
    if let Ok(name) = std::env::var(tidemill_model::mutant::VARIABLE) {
        tidemill_model::mutant::activate(name.parse()?);
    }
    tidemill_failpoint::set_from_environment()?;
    // The usual limit is meant for programs that call select().
    if let Err(error) = rlimit::increase_nofile_limit(u64::MAX) {
        tracing::warn!(%error, "cannot raise the limit of open files");
    }
    if let Some(offline) = arguments.offline {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .context("cannot start the async runtime")?;
        return runtime.block_on(run_offline(offline));
    }
    let configuration =
        tidemill_startup::configuration(Scope::Coordinator, arguments.config.as_deref(), &arguments.overrides)?;
    configuration.warnings().iter().for_each(|warning| tracing::warn!("{warning}"));
    let settings = CoordinatorSettings::new(&configuration, arguments.insecure)?;
    tracing::info!("configuration: {configuration}");
    tidemill_startup::run_server_with_urgent("raft", |raft| run(settings, raft))
        .context("cannot start the async runtime")?
}

async fn run_offline(offline: OfflineCommand) -> anyhow::Result<()> {
    let (plan, confirm) = match offline {
        OfflineCommand::Restore { file, dir, name, raft, client, rehearse, confirm, jobs } => {
            let member = Member { name, raft_address: raft, client_address: client };
            let mode = if rehearse { RestoreMode::Rehearsal } else { RestoreMode::Real };
            let plan = RecoveryPlan::restore(&file, &dir, member, &jobs, mode).await?;
            let confirm = if rehearse { Some(plan.phrase.clone()) } else { confirm };
            (plan, confirm)
        }
        OfflineCommand::Recover { dir, force_new_cluster, confirm, jobs } => {
            let plan = RecoveryPlan::recover(&dir, &jobs).await?;
            if !force_new_cluster {
                say(&format!("{}\nNothing was changed. To continue, pass --force-new-cluster.\n", plan.report))?;
                return Ok(());
            }
            (plan, confirm)
        }
    };
    plan.check_old_cluster()?;
    say(&plan.report)?;
    if let Some(shortcoming) = &plan.shortcoming {
        bail!("the rehearsal has failed: {shortcoming}");
    }
    let typed = match confirm {
        Some(typed) => typed,
        None => {
            say(&format!("\nTo go on, type: {}\n> ", plan.phrase))?;
            let mut line = String::new();
            io::stdin().read_line(&mut line).context("cannot read the confirmation")?;
            line
        }
    };
    let begun = plan.carry_out(&typed).await?;
    let kept = begun.kept.map(|kept| format!("; the old log is kept in {}", kept.display())).unwrap_or_default();
    say(&format!("\nbegan cluster {} with coordinator {}{kept}\n", begun.cluster, begun.member.name))
}

fn say(text: &str) -> anyhow::Result<()> {
    let mut stdout = io::stdout();
    stdout.write_all(text.as_bytes()).and_then(|()| stdout.flush()).context("cannot write to standard output")
}

async fn run(settings: CoordinatorSettings, raft: Handle) -> anyhow::Result<()> {
    let mut terminate = signal(SignalKind::terminate()).context("cannot listen for SIGTERM")?;
    let mut interrupt = signal(SignalKind::interrupt()).context("cannot listen for SIGINT")?;
    // Ignore SIGHUP: a closed terminal or a logrotate rule must not stop the server.
    drop(signal(SignalKind::hangup()).context("cannot listen for SIGHUP")?);
    let coordinator = Coordinator::start_with_raft_on(settings, raft).await?;
    let own = coordinator.node().own();
    // The parent process waits for this line.
    let mut stdout = io::stdout();
    writeln!(
        stdout,
        "tidemill-coordinator ready name={} client={} raft={} http={} pid={}",
        own.name,
        own.client_address,
        own.raft_address,
        coordinator.http_address(),
        std::process::id()
    )
    .and_then(|()| stdout.flush())
    .context("cannot write the ready line")?;
    let failure = tokio::select! {
        _ = terminate.recv() => None,
        _ = interrupt.recv() => None,
        reason = coordinator.failed() => Some(reason),
    };
    if let Some(reason) = failure {
        bail!("cannot run coordinator: {reason}");
    }
    tracing::info!("received a signal to stop");
    let stopped = tokio::time::timeout(SHUTDOWN_TIMEOUT, coordinator.shutdown()).await;
    stopped.ok().with_context(|| format!("cannot close the Raft log within {SHUTDOWN_TIMEOUT:?}; check the disk"))
}
