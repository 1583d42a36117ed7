//! Tidemill's call that evens out the task managers.

use schemars::JsonSchema;
use serde::Serialize;
use tidemill_security::access::AccessLevel;

use super::context::{Answer, Context, job_id, ok};
use super::reshapes::Reshape;
use crate::runtime::server::membership::draining;

/// Both lists are empty if no further move helps.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct EveningRound {
    /// The moves that are under way.
    moves: Vec<JobMove>,
    /// The ids of the jobs that should have moved, but did not begin to.
    declined: Vec<String>,
}

#[derive(Debug, Serialize, JsonSchema)]
struct JobMove {
    job: String,
    reshape: Reshape,
}

pub(super) async fn even_out(context: &Context<'_>) -> Answer {
    if !AccessLevel::Admin.admits(&context.call.caller) {
        let reason = "evening out the task managers needs the role admin; ask an administrator";
        return Err(context.node.forbid(context.call, reason));
    }
    let except = context.list("except").into_iter().map(job_id).collect::<Result<_, _>>()?;
    let round = draining::even_out(context.node, &context.handle, &except).await?;
    let moves = round.moves.iter().map(|(job, reshape)| JobMove { job: job.to_string(), reshape: reshape.into() });
    ok(EveningRound { moves: moves.collect(), declined: round.declined.iter().map(ToString::to_string).collect() })
}
