//! Brings a new member up to date: first the log, then every registered blob.

use std::time::Duration;

use tidemill_model::id::NodeId;

use super::error::{Error, STALLED};
use crate::runtime::raft::Member;
use crate::runtime::server::membership::bootstrap::PeerIdentity;
use crate::runtime::server::node::{Node, Replica};
use crate::runtime::server::programs::blob_exchange::ask_to_sync;

/// Interval between checks of a learner's progress.
const POLL: Duration = Duration::from_millis(50);

/// Largest lag, in log entries, at which a learner counts as caught up and delays no commit.
const LAG_MAX: u64 = 256;

/// Waits until a learner has the log, and then every registered blob.
pub(super) async fn catch_up(node: &Node, replica: &Replica, id: NodeId, member: &Member) -> Result<(), Error> {
    let clock = node.clock();
    let mut progress = CatchUpProgress::default();
    let mut since = clock.now();
    loop {
        let view = replica.log.member_views().remove(&id);
        let matched = view.and_then(|view| view.matched_index);
        let end = replica.log.status().last_log_index;
        let lag = end.saturating_sub(matched.unwrap_or(0));
        let (lacks, missing) = if matched.is_some() && lag <= LAG_MAX {
            match ask_to_sync(replica, id, member).await {
                Ok(missing) if missing.is_empty() => return Ok(()),
                Ok(missing) => {
                    (format!("the learner lacks {} blobs: {}", missing.len(), missing.join("; ")), Some(missing.len()))
                }
                Err(status) => {
                    (format!("cannot ask the learner for its blobs: {}", status.message()), Some(usize::MAX))
                }
            }
        } else {
            (format!("the learner is {lag} entries behind log index {end}"), None)
        };
        if progress.goes_on(matched, missing) {
            since = clock.now();
        }
        if clock.now().since(since) > STALLED {
            return Err(Error::Stalled { name: member.name.clone(), node: id, lacks });
        }
        if !replica.log.leads() {
            return Err(Error::NotLeading);
        }
        tokio::time::sleep(POLL).await;
    }
}

/// Asks a new voter to fetch the blobs registered between its last sync and its promotion.
/// The voter's regular sweep repairs a failure.
pub(super) async fn settle_in(replica: &Replica, id: NodeId, found: &PeerIdentity) {
    match ask_to_sync(replica, id, &found.member).await {
        Ok(missing) if missing.is_empty() => {}
        Ok(missing) => tracing::warn!(node_id = %id, ?missing, "cannot copy all blobs to a new voter"),
        Err(status) => tracing::warn!(node_id = %id, reason = status.message(), "cannot copy all blobs to a new voter"),
    }
}

/// A learner's highest matched index and fewest missing blobs; `None`: not yet known.
#[derive(Debug, Default)]
struct CatchUpProgress {
    matched: Option<u64>,
    missing: Option<usize>,
}

impl CatchUpProgress {
    /// Returns whether the learner advanced. Once the learner has the log, only blobs count.
    /// Otherwise a growing log would hide a stalled blob transfer.
    fn goes_on(&mut self, matched: Option<u64>, missing: Option<usize>) -> bool {
        let further = match (missing, self.missing) {
            (Some(now), Some(before)) => now < before,
            (Some(_), None) => true,
            (None, Some(_)) => false,
            (None, None) => matched > self.matched,
        };
        if further {
            self.matched = matched;
            self.missing = missing;
        }
        further
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn learner_that_fetches_no_missing_blobs_counts_as_stalled() {
        let mut progress = CatchUpProgress::default();
        assert!(progress.goes_on(Some(5), None) && progress.goes_on(Some(900), None));
        assert!(!progress.goes_on(Some(900), None));
        assert!(progress.goes_on(Some(1000), Some(3)), "it has the log");
        assert!(!progress.goes_on(Some(2000), Some(3)) && !progress.goes_on(Some(3000), None));
        assert!(progress.goes_on(Some(3000), Some(2)), "a program has come");
        assert!(!progress.goes_on(Some(4000), Some(usize::MAX)), "it is silent");
    }
}
