//! `tidemill top`: the running jobs, or one job, redrawn as new figures arrive.

use std::io::{IsTerminal, Write};
use std::process::ExitCode;

use clap::Args;
use futures::{StreamExt, TryStreamExt, stream};
use tidemill_model::id::JobId;
use tidemill_model::status::{FIGURES_INTERVAL, JobDetails, VertexFigures, assess, diagnose};

use super::connect::client;
use super::error::Error;
use super::figures::{self, percent, rate};
use super::job_name::JobNameOrId;
use super::output::print;
use super::shared_arguments::ClusterArguments;
use super::text::{duration, moment, pending_reshape, table, visible, visible_lines};
use tidemill_job_client::{self as job_client, JobClient};
use tidemill_job_client::{cli, clock};

/// Moves the cursor home, and clears the screen.
const CLEAR: &str = "\x1b[H\x1b[2J";

#[derive(Debug, Args)]
#[command(after_help = "Ctrl-C ends it. Without a terminal, it prints once.")]
pub(super) struct TopCommand {
    #[command(flatten)]
    cluster: ClusterArguments,
    /// Show this job's vertices: its name, id or id prefix [default: all running jobs].
    #[arg(value_name = "JOB")]
    job: Option<JobNameOrId>,
}

pub(super) async fn run(given: Option<Vec<String>>, command: TopCommand) -> Result<ExitCode, Error> {
    let client = client(command.cluster.resolve(given)?)?;
    let job =
        futures::future::OptionFuture::from(command.job.as_ref().map(|job| job.find(&client))).await.transpose()?;
    let mut shown = frame(&client, job).await?;
    let mut output = std::io::stdout();
    if !output.is_terminal() {
        return print(&shown);
    }
    loop {
        let size = rustix::termios::tcgetwinsize(&output).ok().filter(|size| size.ws_row > 0 && size.ws_col > 0);
        let (rows, columns) = size.map_or((24, 80), |size| (size.ws_row.into(), size.ws_col.into()));
        let text = format!("{} UTC\n\n{}", &moment(clock::wall())[..19], visible_lines(&shown));
        write!(output, "{CLEAR}{}", fitted(&text, rows, columns)).and_then(|()| output.flush())?;
        tokio::time::sleep(FIGURES_INTERVAL).await;
        shown = match frame(&client, job).await {
            Err(error) if error.retryable() => format!("{error}\n"),
            frame => frame?,
        };
    }
}

/// Cuts the text to the screen, so that its first lines stay in view.
fn fitted(text: &str, rows: usize, columns: usize) -> String {
    let mut room = rows.saturating_sub(1);
    let fits =
        |line: &&str| room.checked_sub(line.chars().count().div_ceil(columns).max(1)).map(|left| room = left).is_some();
    text.lines().take_while(fits).flat_map(|line| [line, "\n"]).collect()
}

async fn frame(client: &JobClient, job: Option<JobId>) -> Result<String, job_client::Error> {
    if let Some(job) = job {
        let job = client.get_job(job).await?;
        return Ok(format!(
            "Job {} {:?}: {}\n\n{}{}",
            job.id,
            job.name,
            job.status,
            causes(&job),
            figures::tables(&job)
        ));
    }
    let mut jobs = Vec::new();
    let mut details = stream::iter(cli::active_jobs(client).await?).map(|job| client.get_job(job.id)).buffered(16);
    while let Some(job) = details.try_next().await? {
        jobs.push((causes(&job), row(&job)));
    }
    if jobs.is_empty() {
        return Ok("no running jobs\n".to_owned());
    }
    jobs.sort_by_key(|(causes, _)| causes.is_empty());
    let (causes, rows): (String, Vec<_>) = jobs.into_iter().unzip();
    Ok(causes
        + &table(&["JOB", "STATUS", "READ/S", "BUSIEST", "CPU", "CHECKPOINT", "HEALTH", "NAME"], rows.into_iter()))
}

fn causes(job: &JobDetails) -> String {
    let causes = diagnose(job).into_iter().map(|cause| cause.to_string());
    pending_reshape(job)
        .into_iter()
        .chain(causes)
        .map(|cause| visible(&format!("{}: {cause}", job.name)) + "\n\n")
        .collect()
}

fn row(job: &JobDetails) -> Vec<String> {
    let figures = VertexFigures::of(job.attempts.iter().filter_map(|attempt| attempt.figures.as_ref()));
    let cpu = job.executors.iter().map(|executor| executor.process.cpu_ms_per_second).reduce(u64::saturating_add);
    let cells = [
        Some(job.id.to_string()),
        Some(job.status.to_string()),
        job.source_rate().map(rate),
        figures.map(|figures| percent(figures.busy_ms_per_second.most)),
        cpu.map(|cpu| percent(cpu as f64)),
        job.checkpoints.as_ref().and_then(|overview| overview.newest_age).map(|age| format!("{} ago", duration(age))),
        Some(assess(job).verdict.name().to_owned()),
        Some(job.name.clone()),
    ];
    cells.into_iter().map(|cell| cell.unwrap_or_else(|| "-".to_owned())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wrapped_lines_count_towards_the_screen_height() {
        assert_eq!(fitted("12345678\n\nabc\ndef\n", 5, 4), "12345678\n\nabc\n");
    }
}
