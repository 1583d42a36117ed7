//! `tidemill logs`.

use std::process::ExitCode;

use clap::Args;
use tidemill_model::id::{AttemptNumber, TaskManagerName};

use super::connect::client;
use super::error::{Error, FAILED};
use super::job_name::JobName;
use super::output::{print, write};
use super::shared_arguments::ClusterArguments;
use super::{json, text};
use crate::job_client::{JobLogs, KeptLog};

/// Arguments of `logs`.
#[derive(Debug, Args)]
#[command(after_help = "\
Logs stay on the task managers when an attempt is replaced and when the job ends, within the limits of \
`taskmanager.logs.*`. Each is shown under a line with its task manager, attempt number and stream, those that failed last \
at the end. Exit code 1 means that something is missing: there is no log, or a task manager does not answer.

Examples:
  tidemill logs word-count --tail 50
  tidemill logs 01a2b3 --attempt 2 --taskmanager w3:6121")]
pub(super) struct LogsCommand {
    #[command(flatten)]
    cluster: ClusterArguments,
    /// Job name, id or id prefix.
    #[arg(value_name = "JOB")]
    job: JobName,
    /// Show only logs of this attempt number.
    #[arg(long, value_name = "N")]
    attempt: Option<u32>,
    /// Show only logs from this task manager.
    #[arg(long, value_name = "NAME")]
    taskmanager: Option<String>,
    /// Show only the last lines of each log.
    #[arg(long, value_name = "LINES")]
    tail: Option<usize>,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

impl LogsCommand {
    fn wants(&self, task_manager: &TaskManagerName) -> bool {
        self.taskmanager.as_ref().is_none_or(|wanted| *wanted == task_manager.0)
    }

    /// Filters the logs and sorts them, oldest attempt first.
    fn choose(&self, mut logs: Vec<KeptLog>) -> Vec<KeptLog> {
        let attempt = self.attempt.map(AttemptNumber);
        logs.retain(|kept| self.wants(&kept.task_manager) && attempt.is_none_or(|wanted| wanted == kept.log.attempt));
        logs.sort_by_key(|kept| (kept.log.attempt, kept.task_manager.clone(), kept.log.stream));
        logs
    }
}

pub(super) async fn run(given: Option<Vec<String>>, command: LogsCommand) -> Result<ExitCode, Error> {
    let client = client(command.cluster.resolve_ref(given)?)?;
    let job = command.job.find(&client).await?;
    let JobLogs { logs, mut unavailable } = client.list_logs(job).await?;
    let others = logs.len();
    let logs = command.choose(logs);
    unavailable.retain(|(task_manager, _)| command.wants(task_manager));
    if logs.is_empty() && unavailable.is_empty() && !command.json {
        return Err(Error::NoLogs { job, others });
    }
    let mut read = Vec::new();
    for kept in logs {
        match client.read_log(job, &kept, command.tail).await {
            Ok(text) if command.json => read.push((kept, text)),
            Ok(text) => {
                if !write(&text::log(&kept, &text))? {
                    return Ok(ExitCode::SUCCESS);
                }
            }
            Err(error) if error.retryable() => return Err(error.into()),
            Err(error) => unavailable.push((kept.task_manager, error.to_string())),
        }
    }
    if command.json {
        print(&json::logs(job, &read, &unavailable))?;
    } else {
        for (task_manager, reason) in &unavailable {
            eprintln!("{}", text::visible(&format!("no logs of task manager {task_manager}: {reason}")));
        }
    }
    Ok(if unavailable.is_empty() { ExitCode::SUCCESS } else { FAILED.into() })
}
