//! Tidemill's own calls, which the dashboard uses. Their answers' types also yield the OpenAPI document.
//!
//! The answers that `--json` prints too are defined in [`tidemill_model::status::json`].

mod cluster;
mod history;
mod job_list;
mod jobs;
mod openapi;
mod subtasks;
mod trend;

use schemars::JsonSchema;
use serde::Serialize;
use tonic::Status;

use super::context::{Answer, Context, job_id, ok};
use super::{job_records, logs, reshapes};
use crate::runtime::server::refusal::user;

const LIMIT: usize = 50;
const LIMIT_MAX: usize = 1000;

/// A part of a long list.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "PageOf{T}")]
struct Page<T> {
    /// The length of the whole list.
    total: usize,
    offset: usize,
    items: Vec<T>,
}

fn page<T>(context: &Context<'_>, all: Vec<T>) -> Result<Page<T>, Status> {
    let (offset, limit) = (context.parameter("offset")?.unwrap_or(0), context.parameter("limit")?.unwrap_or(LIMIT));
    if limit > LIMIT_MAX {
        return Err(user(format!("cannot list {limit} items: a page has at most {LIMIT_MAX}; continue with offset")));
    }
    Ok(Page { total: all.len(), offset, items: all.into_iter().skip(offset).take(limit).collect() })
}

pub(super) async fn route(context: &Context<'_>, path: &[&str]) -> Answer {
    match path {
        ["openapi.json"] => ok(openapi::document()),
        ["cluster"] => ok(cluster::cluster(context).await),
        ["programs"] => ok(super::programs::list(context)),
        ["quotas"] => ok(super::quotas::list(context)),
        ["jobs"] => ok(job_list::list(context).await?),
        ["jobs", job] => ok(jobs::job(context, &context.job(job).await?)),
        ["jobs", job, "status"] => ok(jobs::report(context, &context.job(job).await?)?),
        ["jobs", job, "history"] => ok(history::history(context, &context.job(job).await?)?),
        ["jobs", job, "record"] => ok(job_records::read(context, job_id(job)?)?),
        ["jobs", job, "trend"] => ok(trend::trend(context, job_id(job)?)?),
        ["jobs", job, "reshapes"] => ok(page(context, reshapes::list(&context.job(job).await?))?),
        ["jobs", job, "reshapes", number] => ok(reshapes::find(&context.job(job).await?, number)?),
        ["jobs", job, "subtasks"] => ok(page(context, subtasks::list(context, &context.job(job).await?)?)?),
        ["jobs", job, "logs"] => ok(logs::list(context, job_id(job)?).await?),
        ["jobs", job, "logs", name] => ok(logs::read(context, job_id(job)?, name, context.parameter("offset")?).await?),
        _ => Err(context.no_route()),
    }
}
