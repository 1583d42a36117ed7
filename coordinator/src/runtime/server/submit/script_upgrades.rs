//! Upgrades a running job to a script, which a task manager plans first.

use std::sync::Arc;

use tidemill_model::arguments::Arguments;
use tidemill_model::id::JobId;
use tidemill_model::job::Program;
use tidemill_model::job_request::{Invocation, JobRequest, JobSource};
use tidemill_model::reshape::{ReshapeRequest, ReshapeTarget};
use tidemill_model::status::Reshape;

use super::planned_requests::{
    RequestError, admit, audit_subject, plan_for_upgrade, record_run, requested_program, while_leading,
};
use super::planning;
use super::reshape;
use crate::runtime::replicated_log::ReplicatedLog;
use crate::runtime::server::node::Node;
use crate::runtime::server::refusal;
use crate::runtime::server::security::CallerContext;

/// Begins the upgrade, unless its request is known. The caller must control the job.
///
/// The request's change has only variables and options, which may be any keys of `SET`.
pub(crate) async fn begin(
    node: &Arc<Node>,
    call: &CallerContext,
    job: JobId,
    mut request: ReshapeRequest,
    script: String,
) -> Result<Reshape, RequestError> {
    let (replica, handle) = node.leading()?;
    let handle = handle.on_behalf_of(call.origin());
    let refuse = |reason: &str| refusal::user(format!("cannot upgrade job {job}: {reason}"));
    node.check_secret_holder(call, job)?;
    let found = replica.log.state().read(|state| {
        let job = state.jobs.get(&job)?;
        let known = job.reshaping.history.iter().find(|known| known.request == Some(request.id));
        let Program::Artifact(program) = &job.spec.program else { return None };
        Some((known.cloned(), program.cluster_defaults().map(str::to_owned).collect::<Vec<_>>()))
    });
    let (known, defaults) =
        found.ok_or_else(|| node.refused_by_leader(&crate::runtime::leader::Error::UnknownJob(job)))?;
    if let Some(known) = known {
        return Ok(known);
    }
    let ReshapeTarget::Program(change) = &mut request.target else {
        return Err(refuse("a script excludes other targets").into());
    };
    if change.executable.is_some() || change.arguments.is_some() {
        return Err(refuse("a script excludes a program and arguments; give one").into());
    }
    let invocation =
        Invocation { options: change.options.clone(), variables: change.variables.clone(), ..Invocation::default() };
    let planned = JobRequest { id: JobId(request.id), source: JobSource::Script(script), invocation };
    planned.check().map_err(|reason| refuse(&reason))?;

    let plan = async {
        let _admitted = admit(node)?;
        let mut program = requested_program(node, &planned).await?;
        program.set_cluster_defaults(&defaults);
        plan_for_upgrade(&planned, &mut program);
        node.note(&handle, "PlanJob", audit_subject(&planned)).await?;
        let mut plan = planning::plan(node, &handle, &program, &call.caller.to_string()).await?;
        record_run(&mut program, &mut plan);
        Ok(program)
    };
    let program = while_leading(node, &replica, &handle, plan).await?;
    let Arguments { overrides, rest, .. } = Arguments::parse(program.args).map_err(|reason| refuse(&reason))?;
    change.executable = Some((program.artifact, program.name));
    change.arguments = Some(rest);
    change.options = overrides;
    Ok(reshape::begin(node, call, &handle, job, request).await?)
}
