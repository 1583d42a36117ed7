//! Checks a request to reshape a job before the leader proposes it.

use tidemill_model::id::JobId;
use tidemill_model::job_request::check_program_name;
use tidemill_model::reshape::{ReshapeRequest, ReshapeTarget};
use tidemill_model::status::Reshape;
use tonic::Status;

use super::submission::{SPEC_BYTES_MAX, platform_mismatch};
use crate::engine::replicated::requested_artifact;
use crate::runtime::codec;
use crate::runtime::leader::LeaderHandle;
use crate::runtime::server::node::Node;
use crate::runtime::server::refusal;
use crate::runtime::server::security::CallerContext;

/// Begins a reshape, unless its request is known. The caller must control the job.
pub(crate) async fn begin(
    node: &Node,
    call: &CallerContext,
    handle: &LeaderHandle,
    job: JobId,
    mut request: ReshapeRequest,
) -> Result<Reshape, Status> {
    let refuse = |reason: &str| Err(refusal::user(format!("cannot change job {job}: {reason}")));
    if codec::encode(&request).len() > SPEC_BYTES_MAX {
        return refuse(&format!("the arguments and options exceed {SPEC_BYTES_MAX} bytes; pass large values by file"));
    }
    if matches!(request.target, ReshapeTarget::Program(_)) {
        node.check_secret_holder(call, job)?;
    }
    if request.timeout.is_zero() {
        return refuse("the timeout is zero; give a longer one");
    }
    if let ReshapeTarget::Program(change) = &request.target
        && let Some(option) = change.options.iter().find(|option| !option.contains('=') || option.contains('\n'))
    {
        return refuse(&format!("the option {option:?} is not one line of the form key=value"));
    }
    if let ReshapeTarget::Program(change) = &request.target
        && let Some(Err(reason)) = change.executable.as_ref().map(|(_, name)| check_program_name(name))
    {
        return refuse(&reason);
    }
    if let ReshapeTarget::Program(change) = &mut request.target {
        match tidemill_startup::upgrade_options(&change.options) {
            Ok(options) => change.options = options,
            Err(reason) => return refuse(&reason),
        }
    }
    if let Some(artifact) = requested_artifact(&request)
        && let Some(reason) = platform_mismatch(node, artifact).await
    {
        return refuse(&reason);
    }
    handle.reshape(job, request).await.map_err(|error| node.refused_by_leader(&error))
}
