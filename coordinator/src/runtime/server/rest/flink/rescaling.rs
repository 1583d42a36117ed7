//! Flink's calls that rescale a job. Both change the job's default parallelism.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use serde_json::{Value, json};
use tidemill_model::id::JobId;
use tidemill_model::reshape::{ReshapeRequest, ReshapeTarget};
use tidemill_model::status::JobDetails;
use tonic::Status;
use uuid::Uuid;

use super::java::throwable;
use super::vertices;
use crate::runtime::server::refusal::user;
use crate::runtime::server::rest::context::{Answer, Context, not_found, ok, parse, unsupported};
use crate::runtime::server::rest::reshapes;

#[derive(Deserialize)]
struct VertexRequirements {
    parallelism: Bounds,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Bounds {
    /// -1 stands for Flink's default, which is 1.
    lower_bound: i64,
    upper_bound: u32,
}

async fn begin(context: &Context<'_>, job: JobId, parallelism: u32) -> Result<Uuid, Status> {
    let id = context.request_id(None)?;
    reshapes::begin(context, job, ReshapeRequest::new(id, ReshapeTarget::Parallelism(parallelism))).await.map(|_| id)
}

pub(in crate::runtime::server::rest) async fn trigger(context: &Context<'_>, job: JobId) -> Answer {
    let missing = || user("cannot rescale the job: no parallelism is given; add ?parallelism=N");
    let id = begin(context, job, context.parameter("parallelism")?.ok_or_else(missing)?).await?;
    ok(json!({ "request-id": id.simple().to_string() }))
}

pub(super) fn poll(job: &JobDetails, id: &str) -> Answer {
    let request: Uuid = parse("a trigger id of 32 hexadecimal digits", id)?;
    let unknown = || not_found(format!("cannot find rescale {id}: a job retains only its newest changes"));
    let reshape = job.reshapes.iter().find(|reshape| reshape.request == Some(request)).ok_or_else(unknown)?;
    if !reshape.phase.has_ended() {
        return ok(json!({ "status": { "id": "IN_PROGRESS" }, "operation": Value::Null }));
    }
    let result = reshape.reason.as_ref().map_or(json!({}), |reason| json!({ "failure-cause": throwable(reason) }));
    ok(json!({ "status": { "id": "COMPLETED" }, "operation": result }))
}

/// Accepts requirements that give all of the widest vertices one upper bound, and leave the others as they are.
pub(in crate::runtime::server::rest) async fn require(context: &Context<'_>, id: JobId) -> Answer {
    let job = context.job(&id.to_string()).await?;
    let requirements: BTreeMap<String, VertexRequirements> = context.body()?;
    requirements.keys().try_for_each(|vertex| vertices::find(&job, vertex).map(|_| ()))?;
    let mut changes = BTreeSet::new();
    for vertex in &job.graph.vertices {
        let name = vertices::id(vertex.id);
        let bounds = requirements.get(&name).map(|it| &it.parallelism);
        let invalid = || user(format!("cannot rescale the job: vertex {name} needs a lowerBound up to its upperBound"));
        let bounds = bounds.filter(|it| it.lower_bound <= i64::from(it.upper_bound)).ok_or_else(invalid)?;
        changes.insert((vertex.parallelism, bounds.upper_bound));
    }
    let (widest, wanted) = changes.pop_last().unwrap_or_default();
    if changes.iter().any(|(present, bound)| *present == widest || present != bound) {
        return unsupported(&format!(
            "cannot rescale single vertices; give one upperBound to all vertices of parallelism {widest}, and leave \
             the others unchanged"
        ));
    }
    // A pending reshape may end at another parallelism.
    if wanted != widest || job.reshapes.last().is_some_and(|last| !last.phase.has_ended()) {
        begin(context, id, wanted).await?;
    }
    ok(json!({}))
}
