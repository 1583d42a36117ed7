//! Tidemill's call that evens out the task managers.

use tidemill_model::status::json::EveningRound;
use tidemill_security::access::AccessLevel;

use super::context::{Answer, Context, job_id, ok};
use crate::runtime::server::membership::draining;

pub(super) async fn even_out(context: &Context<'_>) -> Answer {
    if !AccessLevel::Admin.admits(&context.call.caller) {
        let reason = "evening out the task managers needs the role admin; ask an administrator";
        return Err(context.node.forbid(context.call, reason));
    }
    let except = context.list("except").into_iter().map(job_id).collect::<Result<_, _>>()?;
    let round = draining::even_out(context.node, &context.handle, &except).await?;
    ok(EveningRound::new(&round.moves, &round.declined))
}
