//! Tidemill's calls that rescale and upgrade a running job, and show the progress.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tidemill_model::config::PARALLELISM_DEFAULT;
use tidemill_model::id::JobId;
use tidemill_model::job::Program;
use tidemill_model::job_request::{ACCEPT_PARTIAL, check_program_name};
use tidemill_model::reshape::{ProgramChange, ReshapeRequest, ReshapeTarget};
use tidemill_model::savepoint::UnclaimedStatePolicy;
use tidemill_model::status::JobDetails;
use tidemill_model::status::json::Reshape;
use tidemill_model::variables::check_variable;
use tonic::Status;

use super::context::{Answer, Context, not_found, parse, with_status};
use super::programs::ProgramReference;
use super::submissions::planned_answer;
use crate::runtime::server::refusal::user;
use crate::runtime::server::submit::reshape;
use crate::runtime::server::submit::script_upgrades;

#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct BegunUpgrade {
    #[serde(flatten)]
    reshape: Reshape,
    /// What the upgrade leaves as it is, although the request may suggest otherwise.
    warnings: Vec<String>,
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RescaleRequest {
    /// The parallelism of operators that do not set their own.
    parallelism: u32,
    /// 32 hexadecimal digits. A repeated request with the same id has no further effect.
    request_id: Option<String>,
    /// Time after which the leader gives up; an hour by default.
    timeout_ms: Option<u64>,
}

/// Absent fields retain the job's values.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct UpgradeRequest {
    program: Option<ProgramReference>,
    /// The whole next script of a SQL job. With it, the options may be any keys of `SET`.
    script: Option<String>,
    /// Whether the script may add results that lack the earlier rows.
    accept_partial: Option<bool>,
    /// The program's own arguments.
    arguments: Option<Vec<String>>,
    /// The absolute base of relative paths.
    working_directory: Option<String>,
    /// Options to set, as `key=value`.
    options: Option<Vec<String>>,
    /// Environment variables to set.
    variables: Option<BTreeMap<String, String>>,
    parallelism: Option<NonZeroU32>,
    /// Whether to return to the program, arguments and options from before the last upgrade. Excludes other changes.
    back: Option<bool>,
    /// Whether to discard the state of operators that the program no longer has.
    allow_non_restored_state: Option<bool>,
    /// Time in which a fatal failure still rolls back; five minutes by default.
    trial_ms: Option<u64>,
    /// 32 hexadecimal digits. A repeated request with the same id has no further effect.
    request_id: Option<String>,
    /// Time after which the leader gives up; an hour by default.
    timeout_ms: Option<u64>,
}

impl UpgradeRequest {
    fn target(&self) -> Result<ReshapeTarget, Status> {
        let refuse = |reason: &str| Err(user(format!("cannot upgrade the job: {reason}")));
        let mut options = self.options.clone().unwrap_or_default();
        if self.script.is_some() {
            options.extend((self.accept_partial == Some(true)).then(|| format!("{ACCEPT_PARTIAL}=true")));
        } else if self.accept_partial == Some(true) || options.iter().any(|option| option.starts_with("table.")) {
            return refuse("accept_partial and SQL's options are part of a plan; send the script too");
        } else {
            options = tidemill_startup::upgrade_options(&options).map_err(user)?;
        }
        let mut change = ProgramChange {
            executable: None,
            arguments: self.arguments.clone(),
            working_directory: self.working_directory.clone(),
            options,
            variables: self.variables.clone().unwrap_or_default(),
        };
        change.options.extend(self.parallelism.map(|count| format!("{}={count}", PARALLELISM_DEFAULT.key())));
        if let Some(program) = &self.program {
            if let Err(reason) = check_program_name(&program.name) {
                return refuse(&reason);
            }
            change.executable = Some((program.blob()?, program.name.clone()));
        }
        if let Err(reason) = change.variables.iter().try_for_each(|(name, value)| check_variable(name, value)) {
            return refuse(&reason);
        }
        if change.working_directory.as_ref().is_some_and(|folder| !folder.starts_with('/')) {
            return refuse("working_directory is relative; give an absolute path");
        }
        match (self.back == Some(true), change == ProgramChange::default() && self.script.is_none()) {
            (true, true) => Ok(ReshapeTarget::PreviousProgram),
            (false, false) => Ok(ReshapeTarget::Program(change)),
            (true, false) => refuse("back excludes other changes; send two requests"),
            (false, true) => refuse("the request changes nothing; give a program, a script, arguments or options"),
        }
    }
}

pub(super) async fn rescale(context: &Context<'_>, job: JobId) -> Answer {
    let body: RescaleRequest = context.body()?;
    let id = context.request_id(body.request_id.as_deref())?;
    let mut request = ReshapeRequest::new(id, ReshapeTarget::Parallelism(body.parallelism));
    request.timeout = body.timeout_ms.map_or(request.timeout, Duration::from_millis);
    Ok(with_status(202, &begin(context, job, request).await?))
}

pub(super) async fn upgrade(context: &Context<'_>, job: JobId) -> Answer {
    let body: UpgradeRequest = context.body()?;
    let mut request = ReshapeRequest::new(context.request_id(body.request_id.as_deref())?, body.target()?);
    request.timeout = body.timeout_ms.map_or(request.timeout, Duration::from_millis);
    request.trial = body.trial_ms.map_or(request.trial, Duration::from_millis);
    if body.allow_non_restored_state == Some(true) {
        request.unclaimed = UnclaimedStatePolicy::Leave;
    }
    let warning = context.read(job, |state| match (&request.target, &state.spec.program) {
        (ReshapeTarget::Program(change), Program::Artifact(own)) => {
            change.retention_warning(own.computed_values().into_keys())
        }
        _ => None,
    });
    let warnings = Vec::from_iter(warning?);
    let answer = |reshape| Ok(with_status(202, &BegunUpgrade { reshape, warnings }));
    match body.script {
        Some(script) => {
            let begun = script_upgrades::begin(context.node, context.call, job, request, script).await;
            planned_answer(begun, |begun| answer(Reshape::from(&begun)))
        }
        None => answer(begin(context, job, request).await?),
    }
}

pub(super) async fn begin(context: &Context<'_>, job: JobId, request: ReshapeRequest) -> Result<Reshape, Status> {
    Ok(Reshape::from(&reshape::begin(context.node, context.call, &context.handle, job, request).await?))
}

pub(super) async fn cancel(context: &Context<'_>, job: JobId, number: &str) -> Answer {
    let id = job.to_string();
    let reshape = find(&context.job(&id).await?, number)?;
    if reshape.request_id.is_none() {
        return Err(user(format!("cannot cancel the {}: the leader began it; wait for its end", reshape.kind)));
    }
    context.handle.cancel_reshape(job, reshape.number).await.map_err(|error| context.node.refused_by_leader(&error))?;
    Ok(with_status(202, &find(&context.job(&id).await?, number)?))
}

/// Lists the newest first.
pub(super) fn list(job: &JobDetails) -> Vec<Reshape> {
    job.reshapes.iter().rev().map(Reshape::from).collect()
}

pub(super) fn find(job: &JobDetails, number: &str) -> Result<Reshape, Status> {
    let number: u32 = parse("a reshape's number", number)?;
    let found = job.reshapes.iter().find(|reshape| reshape.number == number).map(Reshape::from);
    found
        .ok_or_else(|| not_found(format!("cannot find reshape {number} of job {}: only the newest are listed", job.id)))
}
