//! The task manager binary: reads the configuration, binds the ports and serves until SIGTERM or SIGINT.

use std::io::{self, Write};
use std::path::PathBuf;

use anyhow::Context;
use clap::Parser;
use tidemill_model::config::{Configuration, Scope};
use tidemill_taskmanager::runtime::TaskManager;
use tokio::signal::unix::{SignalKind, signal};

/// Offers task slots to a Tidemill cluster and runs the executor processes of its jobs.
#[derive(Debug, Parser)]
#[command(version)]
struct Arguments {
    /// A TOML file of options.
    #[arg(long)]
    config: Option<PathBuf>,
    /// Set one option, overriding the file.
    #[arg(short = 'D', value_name = "KEY=VALUE")]
    overrides: Vec<String>,
    /// Let any caller do everything, without encryption or authentication, until the cluster is closed.
    #[arg(long)]
    insecure: bool,
}

fn main() -> anyhow::Result<()> {
    tidemill_event_log::server_log::init("info");
    let arguments = Arguments::parse();
    #[cfg(feature = "mutants")]
    if let Ok(name) = std::env::var(tidemill_model::mutant::VARIABLE) {
        tidemill_model::mutant::activate(name.parse()?);
    }
    tidemill_failpoint::set_from_environment()?;
    // The default soft limit exists for programs that call select().
    if let Err(error) = rlimit::increase_nofile_limit(u64::MAX) {
        tracing::warn!(%error, "the limit of open files stays as it is");
    }
    let configuration = configuration(&arguments)?;
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().context("start runtime")?;
    runtime.block_on(serve(&configuration, arguments.insecure))
}

async fn serve(configuration: &Configuration, insecure: bool) -> anyhow::Result<()> {
    let mut terminate = signal(SignalKind::terminate()).context("listen for SIGTERM")?;
    let mut interrupt = signal(SignalKind::interrupt()).context("listen for SIGINT")?;
    // Ignore SIGHUP, so that a closed terminal or logrotate does not stop the server.
    drop(signal(SignalKind::hangup()).context("listen for SIGHUP")?);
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
    .context("write ready line")?;
    let shutdown = async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    };
    Ok(task_manager.run(shutdown).await?)
}

fn configuration(arguments: &Arguments) -> anyhow::Result<Configuration> {
    let mut pairs = Vec::new();
    if let Some(path) = &arguments.config {
        let text = std::fs::read_to_string(path).with_context(|| format!("read configuration {path:?}"))?;
        let table: toml::Table = text.parse().with_context(|| format!("parse configuration {path:?}"))?;
        flatten("", table, &mut pairs);
    }
    Configuration::parse(Scope::TaskManager, pairs, &arguments.overrides).context("read configuration")
}

/// Converts nested tables to dotted keys.
fn flatten(prefix: &str, table: toml::Table, pairs: &mut Vec<(String, String)>) {
    for (key, value) in table {
        let key = if prefix.is_empty() { key } else { format!("{prefix}.{key}") };
        match value {
            toml::Value::Table(table) => flatten(&key, table, pairs),
            toml::Value::Array(values) => {
                pairs.push((key, values.into_iter().map(text).collect::<Vec<_>>().join(",")));
            }
            toml::Value::String(_)
            | toml::Value::Integer(_)
            | toml::Value::Float(_)
            | toml::Value::Boolean(_)
            | toml::Value::Datetime(_) => pairs.push((key, text(value))),
        }
    }
}

fn text(value: toml::Value) -> String {
    match value {
        toml::Value::String(text) => text,
        toml::Value::Integer(number) => number.to_string(),
        toml::Value::Float(number) => number.to_string(),
        toml::Value::Boolean(truth) => truth.to_string(),
        toml::Value::Datetime(time) => time.to_string(),
        // No option takes nested values. The option's parser rejects this text and names the key.
        toml::Value::Array(values) => format!("{values:?}"),
        toml::Value::Table(table) => format!("{table:?}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_become_dotted_keys_and_lists_become_text() {
        let text = "\"heartbeat.interval\" = \"1 s\"\n[taskmanager]\nnumberOfTaskSlots = 3\n[taskmanager.data]\nport = 0\n\
                    [coordinator]\naddresses = [\"a:1\", \"b:2\"]\n";
        let mut pairs = Vec::new();
        flatten("", text.parse().expect("valid TOML"), &mut pairs);
        pairs.sort();
        let pairs: Vec<String> = pairs.into_iter().map(|(key, value)| format!("{key}={value}")).collect();
        let expected = [
            "coordinator.addresses=a:1,b:2",
            "heartbeat.interval=1 s",
            "taskmanager.data.port=0",
            "taskmanager.numberOfTaskSlots=3",
        ];
        assert_eq!(pairs, expected);
    }
}
