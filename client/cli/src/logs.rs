//! `tidemill logs`.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use tidemill_model::id::{AttemptNumber, JobId, TaskManagerName};
use tidemill_model::log::{LogStream, whole_characters};

use super::connect::client;
use super::error::{Error, FAILED};
use super::job_name::JobNameOrId;
use super::output::{print, write};
use super::shared_arguments::ClusterArguments;
use super::{json, text};
use tidemill_job_client::{Consistency, JobClient, JobLogs, KeptLog, LogText, cli};

const FOLLOW_INTERVAL: Duration = Duration::from_millis(300);
const ROUNDS_AWAY: u32 = 5;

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
    job: JobNameOrId,
    /// Show only logs of this attempt number.
    #[arg(long, value_name = "N")]
    attempt: Option<u32>,
    /// Show only logs from this task manager.
    #[arg(long, value_name = "NAME")]
    taskmanager: Option<String>,
    /// Show only the last lines of each log.
    #[arg(long, value_name = "LINES")]
    tail: Option<usize>,
    /// Keep printing new lines, also of later attempts, until the job ends.
    #[arg(short, long, conflicts_with = "json")]
    follow: bool,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

impl LogsCommand {
    fn wants(&self, task_manager: &TaskManagerName) -> bool {
        self.taskmanager.as_ref().is_none_or(|wanted| *wanted == task_manager.0)
    }

    /// Filters the logs and sorts them, oldest attempt first. Mirrors precede all attempts.
    fn choose(&self, mut logs: Vec<KeptLog>) -> Vec<KeptLog> {
        let attempt = self.attempt.map(AttemptNumber);
        logs.retain(|kept| self.wants(&kept.task_manager) && attempt.is_none_or(|wanted| wanted == kept.log.attempt));
        logs.sort_by_key(|kept| (kept.log.attempt.0.wrapping_add(1), kept.task_manager.clone(), kept.log.stream));
        logs
    }
}

pub(super) async fn run(given: Option<Vec<String>>, command: LogsCommand) -> Result<ExitCode, Error> {
    let client = client(command.cluster.resolve_ref(given)?)?;
    let job = command.job.find_to_show(&client, Consistency::Linearizable).await?;
    if command.follow {
        return follow(&client, job, &command).await;
    }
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
            eprintln!("{}", text::visible(&format!("cannot read logs of task manager {task_manager}: {reason}")));
        }
    }
    Ok(if unavailable.is_empty() { ExitCode::SUCCESS } else { FAILED.into() })
}

type LogName = (TaskManagerName, AttemptNumber, LogStream);

/// What `--follow` has printed.
#[derive(Default)]
struct LogFollowState {
    /// The next offset of each log.
    offsets: BTreeMap<LogName, u64>,
    /// The log of the last text, and whether that text ended its line.
    last: Option<(LogName, bool)>,
    has_begun: bool,
    /// The number of rounds for which each task manager has been unavailable.
    unavailable: BTreeMap<TaskManagerName, u32>,
}

impl LogFollowState {
    /// Prints what is new. Returns `false` if the reader has closed the pipe.
    async fn round(&mut self, client: &JobClient, job: JobId, command: &LogsCommand) -> Result<bool, Error> {
        let JobLogs { logs, mut unavailable } = client.list_logs(job).await?;
        for kept in command.choose(logs) {
            let name = (kept.task_manager.clone(), kept.log.attempt, kept.log.stream);
            let offset = self.offsets.get(&name).copied().unwrap_or(0);
            let read = match command.tail.filter(|_| !self.has_begun && offset == 0) {
                Some(lines) => cli::read_log_end(client, job, &kept, lines).await,
                None => cli::read_log_from(client, job, &kept, offset).await,
            };
            match read {
                Ok((read, next)) => {
                    let whole = whole_characters(&read.text);
                    self.offsets.insert(name.clone(), next - (read.text.len() - whole.len()) as u64);
                    let read =
                        LogText { missing_bytes: read.missing_bytes.saturating_sub(offset), text: whole.to_vec() };
                    if !read.text.is_empty() && !self.print(name, &kept, &read)? {
                        return Ok(false);
                    }
                }
                Err(error) if error.retryable() => return Err(error.into()),
                Err(error) => unavailable.push((kept.task_manager, error.to_string())),
            }
        }
        unavailable.retain(|(task_manager, _)| command.wants(task_manager));
        let before = std::mem::take(&mut self.unavailable);
        for (task_manager, reason) in BTreeMap::from_iter(unavailable) {
            // A new leader has not met all task managers yet, so later absences get some rounds.
            let rounds = before.get(&task_manager).map_or(if self.has_begun { 1 } else { ROUNDS_AWAY }, |it| it + 1);
            if rounds == ROUNDS_AWAY {
                eprintln!("{}", text::visible(&format!("cannot read logs of task manager {task_manager}: {reason}")));
            }
            self.unavailable.insert(task_manager, rounds);
        }
        self.has_begun = true;
        Ok(true)
    }

    fn print(&mut self, name: LogName, kept: &KeptLog, read: &LogText) -> Result<bool, Error> {
        let head = match &self.last {
            Some((last, _)) if *last == name && read.missing_bytes == 0 => String::new(),
            Some((_, false)) => format!("\n{}", text::log_head(kept, read)),
            Some((_, true)) | None => text::log_head(kept, read),
        };
        self.last = Some((name, read.text.ends_with(b"\n")));
        write(&(head + &String::from_utf8_lossy(&read.text)))
    }
}

async fn follow(client: &JobClient, job: JobId, command: &LogsCommand) -> Result<ExitCode, Error> {
    let mut followed = LogFollowState::default();
    let mut has_ended = false;
    loop {
        // Executors write their last lines just after the job's end, so one more round follows it.
        let is_last = has_ended;
        let round = async {
            let found = cli::jobs_named(client, &job.to_string(), Consistency::Linearizable).await?;
            has_ended = found.iter().all(|other| other.id != job || other.status.is_terminal());
            followed.round(client, job, command).await
        };
        match round.await {
            Ok(false) => return Ok(ExitCode::SUCCESS),
            Ok(true) if is_last => {
                return Ok(if followed.unavailable.is_empty() { ExitCode::SUCCESS } else { FAILED.into() });
            }
            Ok(true) => {}
            Err(Error::Client(error)) if error.retryable() && followed.has_begun => {
                eprintln!("{}", text::visible(&error.to_string()))
            }
            Err(error) => return Err(error),
        }
        tokio::time::sleep(FOLLOW_INTERVAL).await;
    }
}
