//! A job's subtasks, the worst first.

use tidemill_model::status::json::Subtask;
use tidemill_model::status::{JobDetails, SubtaskFigures};
use tonic::Status;

use crate::runtime::server::refusal::user;
use crate::runtime::server::rest::context::Context;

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
    let mut subtasks: Vec<Subtask> = wanted.map(Subtask::from).collect();
    subtasks.sort_by(|one, other| badness(other).total_cmp(&badness(one)));
    Ok(subtasks)
}
