//! Stops a coordinator that is started beside a member of too old a release.
//!
//! Such a member cannot read this coordinator's messages. Once a majority has raised the format, the old member is the
//! one that is left out, so the check ends then.

use std::time::Duration;

use tidemill_proto::version::check_server;
use tokio::time::sleep;

use crate::engine::replicated::BASE_FORMAT;
use crate::runtime::raft::identify_all;
use crate::runtime::replicated_log::ReplicatedLog;
use crate::runtime::server::node::Replica;

const INTERVAL: Duration = Duration::from_secs(1);

pub(crate) async fn stop_beside_old_members(replica: Replica) {
    let log = &replica.log;
    let is_unraised = || log.state().read(|state| state.upkeep.format < BASE_FORMAT);
    while is_unraised() {
        for (name, answer) in identify_all(log.members().into_values(), log.channels()).await {
            if let Some(answer) = answer.filter(|_| is_unraised())
                && let Err(error) = check_server(answer.release.parse().ok(), || format!("coordinator {name}"))
            {
                return log.end_process(error.to_string());
            }
        }
        sleep(INTERVAL).await;
    }
}
