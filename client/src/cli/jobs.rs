//! `tidemill list`, `status`, `wait` and `cancel`.

use std::io::Write;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use tidemill_model::id::JobId;
use tidemill_model::job::JobStatus;

use super::arguments::{ClusterArguments, ReadArguments};
use super::error::{Error, FAILED};
use super::job_name::JobName;
use super::{json, text};
use crate::clock;
use crate::job_client::{Consistency, JobClient};

/// How long a person is kept waiting for a cluster that does not answer; an election takes well under a second.
pub(super) const PATIENCE: Duration = Duration::from_secs(10);

/// `list`.
#[derive(Debug, Args)]
pub(super) struct ListCommand {
    #[command(flatten)]
    pub(super) cluster: ClusterArguments,
    #[command(flatten)]
    pub(super) read: ReadArguments,
    /// Leave out jobs that have ended.
    #[arg(long)]
    active: bool,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// `status`.
#[derive(Debug, Args)]
pub(super) struct StatusCommand {
    #[command(flatten)]
    cluster: ClusterArguments,
    #[command(flatten)]
    read: ReadArguments,
    /// The job: its name, its id or the beginning of it.
    #[arg(value_name = "JOB")]
    job: JobName,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// `wait`.
#[derive(Debug, Args)]
#[command(after_help = "\
Exit code 0 means that the job has finished, 1 that it has failed or was cancelled. Changes of the leader go unnoticed.

Example:
  JOB=$(tidemill run -d ./word_count -- input.txt counts.csv)
  tidemill wait $JOB && head counts.csv")]
pub(super) struct WaitCommand {
    #[command(flatten)]
    cluster: ClusterArguments,
    /// The job: its name, its id or the beginning of it.
    #[arg(value_name = "JOB")]
    job: JobName,
    /// Print JSON, as `status` does.
    #[arg(long)]
    json: bool,
}

/// `cancel`.
#[derive(Debug, Args)]
pub(super) struct CancelCommand {
    #[command(flatten)]
    cluster: ClusterArguments,
    /// The job: its name, its id or the beginning of it.
    #[arg(value_name = "JOB")]
    job: JobName,
    /// Wait until the job has ended.
    #[arg(long)]
    wait: bool,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// Lists jobs, the newest last.
pub(super) async fn list(given: Option<Vec<String>>, command: ListCommand) -> Result<ExitCode, Error> {
    let ListCommand { cluster, read, active, json } = command;
    let mut jobs = client(cluster.resolve(given)?).read_jobs(read.consistency()).await?;
    jobs.value.retain(|job| !active || !job.status.is_terminal());
    jobs.value.sort_by_key(|job| (job.submitted, job.id));
    print(&if json { json::jobs(&jobs) } else { text::jobs(&jobs.value) + &text::freshness(&jobs.freshness) })
}

/// Shows one job.
pub(super) async fn status(given: Option<Vec<String>>, command: StatusCommand) -> Result<ExitCode, Error> {
    let StatusCommand { cluster, read, job, json } = command;
    let client = client(cluster.resolve(given)?);
    let consistency = read.consistency();
    let job = client.read_job(job.find_as(&client, consistency).await?, consistency).await?;
    let text = || text::job(&job.value, clock::wall()) + &text::freshness(&job.freshness);
    print(&if json { json::job(&job) } else { text() })
}

/// Follows one job to its end.
pub(super) async fn wait(given: Option<Vec<String>>, command: WaitCommand) -> Result<ExitCode, Error> {
    let WaitCommand { cluster, job, json } = command;
    let client = client(cluster.resolve(given)?);
    let job = job.find(&client).await?;
    let end = client.watch_job(job, |_| ()).await?.status;
    if json {
        print(&json::job(&client.read_job(job, Consistency::Linearizable).await?))?;
    } else {
        print(&ended(job, &end))?;
    }
    Ok(if matches!(end, JobStatus::Finished(_)) { ExitCode::SUCCESS } else { FAILED.into() })
}

/// Cancels one job.
pub(super) async fn cancel(given: Option<Vec<String>>, command: CancelCommand) -> Result<ExitCode, Error> {
    let CancelCommand { cluster, job, wait, json } = command;
    let client = client(cluster.resolve(given)?);
    let job = job.find(&client).await?;
    client.cancel_job(job).await?;
    if !wait {
        let text = || format!("job {job} is being cancelled\n");
        return print(&if json { json::cancelling(job) } else { text() });
    }
    let end = client.watch_job(job, |_| ()).await?.status;
    print(&if json { json::ended(job, &end) } else { ended(job, &end) })?;
    // A job may finish or fail while the cancellation is on its way.
    Ok(if end == JobStatus::Canceled { ExitCode::SUCCESS } else { FAILED.into() })
}

/// How a job has ended, for people.
pub(super) fn ended(job: JobId, end: &JobStatus) -> String {
    let reason = json::status_failure(end).map_or_else(String::new, |failure| format!(": {failure}"));
    format!("job {job} has ended: {end}{reason}\n")
}

pub(super) fn client(coordinators: Vec<String>) -> JobClient {
    JobClient::new(coordinators).with_timeout(PATIENCE)
}

/// Writes a result; a reader that has seen enough, such as `head`, is no failure.
pub(super) fn print(text: &str) -> Result<ExitCode, Error> {
    write(text).map(|_| ExitCode::SUCCESS)
}

/// Writes a part of a result; whether its reader wants more.
pub(super) fn write(text: &str) -> Result<bool, Error> {
    let text = text::visible_lines(text);
    let mut output = std::io::stdout().lock();
    match output.write_all(text.as_bytes()).and_then(|()| output.flush()) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(error.into()),
    }
}
