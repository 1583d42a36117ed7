//! Lets a newcomer take the place of a long-dead voter (`coordinator.replace-dead-after`).
//!
//! Added beside a dead voter, a newcomer would raise the quorum and restore no tolerance. So it waits until the silent
//! voter either returns or counts as dead.

use tidemill_model::mutant::{self, Mutant};

use super::{Error, MembershipChange, answers};
use crate::runtime::server::membership::bootstrap::identify;
use crate::runtime::server::node::{Node, Replica};

/// Turns an addition into a replacement if a voter is dead.
pub(super) async fn replace_dead_voter(
    node: &Node,
    replica: &Replica,
    change: MembershipChange,
) -> Result<MembershipChange, Error> {
    let Some(limit) = node.settings().replace_dead_after else { return Ok(change) };
    let MembershipChange::Add(address) = &change else { return Ok(change) };
    let newcomer = identify(replica.log.channels(), address).await?;
    if newcomer.belongs.is_some_and(|(_, id)| replica.log.voters().contains(&id)) {
        return Ok(change);
    }
    let (_, handle) = node.leading().map_err(|_| Error::NotLeading)?;
    let mut silent = Vec::new();
    for (id, view) in replica.log.member_views().into_iter().filter(|(id, view)| view.voter && *id != replica.node) {
        let silence = view.silence(handle.lasts());
        if silence >= limit || !answers(replica, id, &view).await {
            let is_predecessor =
                view.member.name == newcomer.member.name || view.member.raft_address == newcomer.member.raft_address;
            silent.push((is_predecessor, silence, view.member.name));
        }
    }
    match silent.into_iter().max() {
        None => Ok(change),
        Some(_) if mutant::active(Mutant::DeadVoterStays) => Ok(change),
        Some((_, silence, member)) if silence >= limit => {
            Ok(MembershipChange::Replace { member, raft_address: address.clone() })
        }
        Some((_, _, silent)) => Err(Error::AwaitsReplacement { name: newcomer.member.name, silent, limit }),
    }
}
