//! The task manager's process: reads the configuration, binds the ports and serves until SIGTERM or SIGINT.

use std::io::{self, Write};
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context;
use clap::Parser;
use tidemill_model::config::{Configuration, Scope};
use tokio::signal::unix::{SignalKind, signal};

use crate::runtime::TaskManager;

/// Offers task slots to a Tidemill cluster and runs the executor processes of its jobs.
#[derive(Debug, Parser)]
#[command(version)]
struct Arguments {
    /// A file of options: TOML, or YAML as in Flink's config.yaml.
    #[arg(long)]
    config: Option<PathBuf>,
    /// Set one option, overriding the file.
    #[arg(short = 'D', value_name = "KEY=VALUE")]
    overrides: Vec<String>,
    /// Let any caller do everything, without encryption or authentication, until the cluster is closed.
    #[arg(long)]
    insecure: bool,
}

/// Runs the program `tidemill-taskmanager` with the arguments of this process.
pub fn main() -> ExitCode {
    match try_main() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => tidemill_startup::report_failure("tidemill-taskmanager", &*error),
    }
}

fn try_main() -> anyhow::Result<()> {
    tidemill_event_log::server_log::init("info");
    let arguments = Arguments::parse();
    #[cfg(feature = "mutants")]
    if let Ok(name) = std::env::var(tidemill_model::mutant::VARIABLE) {
        tidemill_model::mutant::activate(name.parse()?);
    }
    tidemill_failpoint::set_from_environment()?;
    // The default soft limit exists for programs that call select().
    if let Err(error) = rlimit::increase_nofile_limit(u64::MAX) {
        tracing::warn!(%error, "cannot raise the limit of open files");
    }
    let configuration =
        tidemill_startup::configuration(Scope::TaskManager, arguments.config.as_deref(), &arguments.overrides)?;
    configuration.warnings().iter().for_each(|warning| tracing::warn!("{warning}"));
    tidemill_startup::run_server(serve(&configuration, arguments.insecure)).context("cannot start the async runtime")?
}

async fn serve(configuration: &Configuration, insecure: bool) -> anyhow::Result<()> {
    let mut terminate = signal(SignalKind::terminate()).context("cannot listen for SIGTERM")?;
    let mut interrupt = signal(SignalKind::interrupt()).context("cannot listen for SIGINT")?;
    // Ignore SIGHUP, so that a closed terminal or logrotate does not stop the server.
    drop(signal(SignalKind::hangup()).context("cannot listen for SIGHUP")?);
    let task_manager = TaskManager::bind(configuration, insecure).await?;
    tracing::info!("configuration: {configuration}");
    // The parent process waits for this line.
    let mut stdout = io::stdout();
    writeln!(
        stdout,
        "tidemill-taskmanager ready name={} data={} http={} pid={}",
        task_manager.name(),
        task_manager.data_address(),
        task_manager.http_address(),
        std::process::id()
    )
    .and_then(|()| stdout.flush())
    .context("cannot write the ready line")?;
    let drain = task_manager.drain();
    let shutdown = async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => return,
        }
        tokio::select! {
            () = drain => {}
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    };
    Ok(task_manager.run(shutdown).await?)
}
