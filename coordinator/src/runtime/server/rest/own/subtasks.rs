//! A job's subtasks, the worst first.

use schemars::JsonSchema;
use serde::Serialize;
use tidemill_model::status::{JobDetails, SubtaskFigures};
use tonic::Status;

use crate::runtime::server::refusal::user;
use crate::runtime::server::rest::context::Context;

#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct Subtask {
    vertex: u32,
    subtask: u32,
    attempt: u32,
    state: &'static str,
    task_manager: Option<String>,
    /// The size in the newest checkpoint; `None` without one.
    state_bytes: Option<u64>,
    /// `None` if the attempt has sent none.
    figures: Option<SubtaskFigures>,
}

fn rate(subtask: &Subtask, amount: fn(&SubtaskFigures) -> u64) -> f64 {
    subtask.figures.as_ref().map_or(-1.0, |figures| figures.recent.per_second(amount(figures)))
}

pub(super) fn list(context: &Context<'_>, job: &JobDetails) -> Result<Vec<Subtask>, Status> {
    let badness: fn(&Subtask) -> f64 = match context.list("sort").first().copied().unwrap_or("busy") {
        "busy" => |it| rate(it, |figures| figures.recent.busy_ms),
        "back_pressured" => |it| rate(it, |figures| figures.recent.back_pressured_ms),
        "records" => |it| rate(it, |figures| figures.recent.records_in),
        "state" => |it| it.state_bytes.map_or(-1.0, |bytes| bytes as f64),
        "index" => |_| 0.0,
        other => {
            return Err(user(format!(
                "cannot sort by {other:?}; choose busy, back_pressured, records, state or index"
            )));
        }
    };
    let vertex: Option<u32> = context.parameter("vertex")?;
    let wanted =
        job.attempts.iter().filter(|it| vertex.is_none_or(|vertex| vertex == it.report.attempt.vertex.vertex.0));
    let mut subtasks: Vec<Subtask> = wanted
        .map(|it| Subtask {
            vertex: it.report.attempt.vertex.vertex.0,
            subtask: it.subtask(),
            attempt: it.report.attempt.attempt.0,
            state: it.report.state.name(),
            task_manager: it.task_manager.as_ref().map(ToString::to_string),
            state_bytes: it.state_bytes,
            figures: it.figures.clone(),
        })
        .collect();
    subtasks.sort_by(|one, other| badness(other).total_cmp(&badness(one)));
    Ok(subtasks)
}
