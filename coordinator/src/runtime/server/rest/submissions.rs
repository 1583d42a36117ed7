//! Tidemill's call that submits a program or a script.

use std::collections::BTreeMap;

use axum::http::HeaderMap;
use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tidemill_model::id::JobId;
use tidemill_model::job_request::{Invocation, JobRequest, JobSource, KEY_AND_ID, RequestRefusal, RequestedJob};
use tonic::Status;
use uuid::Uuid;

use super::context::{Answer, Context, is_passing, ok, segments, with_status};
use super::programs::ProgramReference;
use crate::runtime::server::refusal::user;
use crate::runtime::server::submit::job_requests;
use crate::runtime::server::submit::planned_requests::{RequestError, answered};

/// The header in which many HTTP clients send a key.
const KEY_HEADER: &str = "idempotency-key";

/// Has either a program or a script.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct SubmitRequest {
    program: Option<ProgramReference>,
    /// Flink SQL with one `INSERT` or one statement set.
    script: Option<String>,
    /// The program's own arguments.
    arguments: Option<Vec<String>>,
    /// The parallelism of operators that do not set their own.
    parallelism: Option<u32>,
    /// Options to set, as `key=value`.
    options: Option<Vec<String>>,
    /// Environment variables for the program. The cluster stores them unencrypted.
    variables: Option<BTreeMap<String, String>>,
    /// The absolute base of a program's relative paths.
    working_directory: Option<String>,
    /// The job's name, instead of the one that the program gives.
    name: Option<String>,
    /// Pairs by which lists select the job.
    labels: Option<BTreeMap<String, String>>,
    /// The key under which the job runs at most once. The header `Idempotency-Key` does the same.
    key: Option<String>,
    /// 32 hexadecimal digits that make a repetition safe. A recent UUID of version 7 also becomes the job's id.
    id: Option<String>,
}

#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct SubmittedJob {
    id: String,
    /// False if an earlier request has created the job.
    is_new: bool,
    /// The final status of a job that has left the history; otherwise `None`.
    forgotten_as: Option<String>,
    /// What the program has warned of while it was planned.
    warnings: Vec<String>,
}

/// Tells whether a call has a program planned.
pub(super) fn submits(method: &str, target: &str) -> bool {
    let path = segments(target);
    let path: Vec<&str> = path.iter().map(String::as_str).collect();
    method == "POST" && matches!(path[..], ["tidemill", "jobs"] | ["jars", _, "run" | "run-application"])
}

/// Moves a key from its header into the query, because only the query reaches the leader.
pub(super) fn with_header_key(target: String, headers: &HeaderMap) -> String {
    let Some(key) = headers.get(KEY_HEADER) else { return target };
    let separator = if target.contains('?') { '&' } else { '?' };
    format!("{target}{separator}{KEY_HEADER}={}", percent_encode(key.as_bytes(), NON_ALPHANUMERIC))
}

/// Warns that a submission without an answer may have created its job.
pub(super) fn with_doubt(status: Status, id: Uuid) -> Status {
    if !is_passing(&status) {
        return status;
    }
    Status::unavailable(format!(
        "cannot confirm the submission, whose job may be running: {}; repeat it with the same key or id, or without \
         either with the id {}",
        status.message(),
        id.simple()
    ))
}

/// Refuses other parameters than `known`, because a misspelled key or savepoint would start another job than intended.
pub(super) fn check_parameters(context: &Context<'_>, known: &[&str]) -> Result<(), Status> {
    let Some(name) = context.parameter_names().find(|name| name != KEY_HEADER && !known.contains(&name.as_str()))
    else {
        return Ok(());
    };
    Err(user(format!("cannot submit job: the query has the unknown parameter {name:?}; give the value in the body")))
}

pub(super) async fn submit(context: &Context<'_>) -> Answer {
    context.check_submitter("submitting a job")?;
    check_parameters(context, &[])?;
    let body: SubmitRequest = context.body()?;
    let source = source(body.program, body.script)?;
    let invocation = Invocation {
        key: body.key,
        name: body.name,
        arguments: body.arguments.unwrap_or_default(),
        parallelism: body.parallelism,
        options: body.options.unwrap_or_default(),
        variables: body.variables.unwrap_or_default(),
        working_directory: body.working_directory.unwrap_or_default(),
        labels: body.labels.unwrap_or_default(),
    };
    let answer = |RequestedJob { job, is_new, forgotten_as, warnings }| {
        ok(SubmittedJob { id: job.to_string(), is_new, forgotten_as, warnings })
    };
    serve(context, body.id.as_deref(), source, invocation, answer).await
}

/// Serves a request, and gives each refusal its status code.
pub(super) async fn serve(
    context: &Context<'_>,
    id: Option<&str>,
    source: JobSource,
    mut invocation: Invocation,
    answer: impl FnOnce(RequestedJob) -> Answer,
) -> Answer {
    if let Some(header) = context.texts(KEY_HEADER).pop()
        && invocation.key.get_or_insert_with(|| header.to_owned()) != header
    {
        return Err(user("cannot submit job: the header Idempotency-Key and the body have different keys; give one"));
    }
    if id.is_some() && invocation.key.is_some() {
        return Err(user(KEY_AND_ID));
    }
    let request = JobRequest { id: JobId(context.request_id(id)?), source, invocation };
    planned_answer(job_requests::serve(context.node, context.call, request).await, answer)
}

pub(super) fn source(program: Option<ProgramReference>, script: Option<String>) -> Result<JobSource, Status> {
    match (program, script) {
        (Some(program), None) => Ok(JobSource::Executable(program.blob()?, program.name)),
        (None, Some(script)) => Ok(JobSource::Script(script)),
        (Some(_), Some(_)) | (None, None) => {
            Err(user("cannot submit job: the request needs exactly one of program and script"))
        }
    }
}

/// Gives each refusal of a planned request its status code.
pub(super) fn planned_answer<T>(outcome: Result<T, RequestError>, answer: impl FnOnce(T) -> Answer) -> Answer {
    let (status, message) = match answered(outcome)? {
        Ok(done) => return answer(done),
        Err(RequestRefusal::Busy(message)) => (503, message),
        Err(RequestRefusal::Conflict(message)) => (409, message),
        Err(RequestRefusal::Unplanned(message)) => (400, message),
        Err(RequestRefusal::NotUploaded(message)) => (404, message),
    };
    Ok(with_status(status, &json!({ "errors": [message] })))
}
