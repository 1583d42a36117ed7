//! `tidemill checkpoints`, and the checkpoint summary in `status`.

use std::process::ExitCode;

use clap::Args;
use serde_json::json;
use tidemill_model::id::ExecutionVertexId;
use tidemill_model::job_graph::JobVertex;
use tidemill_model::status::json::Checkpoints;
use tidemill_model::visible::visible;

use super::connect::client;
use super::error::Error;
use super::job_name::JobNameOrId;
use super::output::print;
use super::shared_arguments::{ClusterArguments, ConsistencyArguments};
use super::text::{duration, freshness, moment, size, table};
use tidemill_job_client::cli::WHY_NO_CHECKPOINTS;
use tidemill_job_client::{CheckpointActivity, JobDetails};

/// Arguments of `checkpoints`.
#[derive(Debug, Args)]
pub(super) struct CheckpointsCommand {
    #[command(flatten)]
    cluster: ClusterArguments,
    #[command(flatten)]
    read: ConsistencyArguments,
    /// Job name, id or id prefix.
    #[arg(value_name = "JOB")]
    job: JobNameOrId,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// Shows a job's checkpoints.
pub(super) async fn run(given: Option<Vec<String>>, command: CheckpointsCommand) -> Result<ExitCode, Error> {
    let consistency = command.read.consistency();
    let client = client(command.cluster.resolve(given)?)?;
    let job = client.read_job(command.job.find_to_show(&client, consistency).await?, consistency).await?;
    print(&if command.json {
        format!("{}\n", json!(Checkpoints::from(&job.value)))
    } else {
        text(&job.value) + &freshness(&job.freshness)
    })
}

/// Describes where the job would recover from after a failure. Returns `None` if checkpointing is disabled.
pub(super) fn recovery(job: &JobDetails) -> Option<String> {
    let details = job.checkpoints.as_ref()?;
    let Some(newest) = details.retained.last() else {
        return Some("a failed region restarts from its beginning: no checkpoint has completed".to_owned());
    };
    let age = details.newest_age.unwrap_or_default();
    let overdue = if details.is_overdue() {
        format!("; OVERDUE, the interval is {}", duration(details.interval))
    } else {
        String::new()
    };
    let size = size(newest.size_bytes);
    Some(format!("from checkpoint {}, {} old, {size}{overdue}", newest.id, duration(age)))
}

pub(super) fn text(job: &JobDetails) -> String {
    let Some(details) = &job.checkpoints else {
        let took = if job.status.is_terminal() { "took" } else { "takes" };
        return format!("job {} {took} no checkpoints: {WHY_NO_CHECKPOINTS}\n", job.id);
    };
    let failed = details.activity.as_ref().map_or(0, |activity| activity.failed);
    let pending = details.activity.as_ref().map_or(0, |activity| activity.pending.len());
    let mut text = format!(
        "Checkpoints of job {} every {} in {}\n{} completed, {pending} in progress, {failed} failed\n",
        job.id,
        duration(details.interval),
        details.directory,
        job.checkpoints_completed,
    );
    if let Some(recovery) = recovery(job).filter(|_| !job.status.is_terminal()) {
        text += &format!("Recovery    {recovery}\n");
    }
    let retained = details.retained.iter().map(|checkpoint| {
        vec![
            checkpoint.id.to_string(),
            moment(checkpoint.triggered),
            duration(checkpoint.completed.since(checkpoint.triggered)),
            size(checkpoint.size_bytes),
            if checkpoint.notified { "yes" } else { "no" }.to_owned(),
        ]
    });
    text += &format!("\n{}", table(&["RETAINED", "TRIGGERED (UTC)", "TOOK", "SIZE", "NOTIFIED"], retained));
    if let Some(activity) = &details.activity {
        text += &activity_text(job, activity);
    }
    text
}

fn activity_text(job: &JobDetails, activity: &CheckpointActivity) -> String {
    let mut text = String::new();
    if let Some(failure) = &activity.last_failure {
        text += &format!(
            "\nLast failure: checkpoint {}: {}{}\n",
            failure.id,
            visible(&failure.reason),
            held_up(job, &failure.held_up_by)
        );
    }
    for pending in &activity.pending {
        let id = pending.id;
        let age = duration(pending.age);
        text += &format!("\nIn progress: checkpoint {id} for {age}{}\n", held_up(job, &pending.missing));
    }
    if let Some(newest) = activity.newest {
        let subtasks = activity.newest_subtasks.iter().map(|subtask| {
            let index = subtask.vertex.subtask.to_string();
            vec![operators(job, subtask.vertex), index, duration(subtask.duration), size(subtask.size_bytes)]
        });
        let header = ["OPERATORS", "SUBTASK", "ACKNOWLEDGED AFTER", "SIZE"];
        text += &format!("\nCheckpoint {newest} by subtask\n{}", table(&header, subtasks));
    }
    text
}

/// Lists the distinct operators that delayed a checkpoint.
fn held_up(job: &JobDetails, vertices: &[ExecutionVertexId]) -> String {
    let mut names: Vec<String> = vertices.iter().map(|vertex| operators(job, *vertex)).collect();
    names.sort();
    names.dedup();
    if names.is_empty() { String::new() } else { format!("; held up by {}", names.join(", ")) }
}

fn operators(job: &JobDetails, vertex: ExecutionVertexId) -> String {
    job.graph.vertex(vertex.vertex).map_or_else(|| vertex.vertex.to_string(), JobVertex::name)
}

#[cfg(test)]
mod tests;
