//! Logs once when a member stops responding to the leader, and once when it responds again.

use std::collections::BTreeMap;
use std::time::Duration;

use tidemill_model::id::NodeId;
use tidemill_model::time::Instant;
use tokio::sync::watch;

use crate::runtime::clock::{Clock, until_next};
use crate::runtime::server::node::Replica;

/// Time without a response after which a member counts as silent. A restart takes less time.
const SILENT: Duration = Duration::from_secs(2);

const INTERVAL: Duration = Duration::from_millis(500);

/// Silent members, with the time of detection and the length of the silence at that time.
#[derive(Debug, Default)]
struct UnresponsiveMembers(BTreeMap<NodeId, (Instant, Duration)>);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ReachabilityChange {
    Fell(NodeId),
    Returned(NodeId, Duration),
}

impl UnresponsiveMembers {
    /// Updates the silent members and returns the changes. `silent` holds the time since each member's last response,
    /// capped at this leadership's duration.
    fn look(&mut self, now: Instant, silent: &BTreeMap<NodeId, Duration>) -> Vec<ReachabilityChange> {
        // Forget removed members without reporting a return.
        self.0.retain(|node, _| silent.contains_key(node));
        let mut changes = Vec::new();
        for (&node, &silent) in silent {
            if silent > SILENT {
                self.0.entry(node).or_insert_with(|| {
                    changes.push(ReachabilityChange::Fell(node));
                    (now, silent)
                });
            } else if let Some((noticed, before)) = self.0.remove(&node) {
                changes.push(ReachabilityChange::Returned(node, now.since(noticed) + before));
            }
        }
        changes
    }
}

/// Logs the changes while this replica leads. Runs until the coordinator stops.
pub(crate) async fn watch_silence(replica: Replica, clock: Clock, mut stopping: watch::Receiver<bool>) {
    let mut leading: Option<(Instant, UnresponsiveMembers)> = None;
    while tokio::time::timeout(until_next(INTERVAL), stopping.wait_for(|stopping| *stopping)).await.is_err() {
        let now = clock.now();
        if !replica.log.leads() {
            leading = None;
            continue;
        }
        let (since, silence) = leading.get_or_insert_with(|| (now, UnresponsiveMembers::default()));
        let members = replica.log.member_views();
        let others = members.iter().filter(|(id, _)| **id != replica.node);
        let leads = now.since(*since);
        let silent = others.map(|(id, view)| (*id, view.silence(leads))).collect();
        for change in silence.look(now, &silent) {
            let (ReachabilityChange::Fell(node) | ReachabilityChange::Returned(node, _)) = change;
            let Some(member) = members.get(&node).map(|view| &view.member) else { continue };
            let name = &member.name;
            let address = &member.raft_address;
            match change {
                ReachabilityChange::Fell(_) => {
                    tracing::warn!(node_id = %node, name, address, "a coordinator does not answer")
                }
                ReachabilityChange::Returned(_, silent) => {
                    tracing::info!(node_id = %node, name, address, ?silent, "a coordinator answers again");
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silence_and_return_of_a_member_are_logged_once() {
        let at = |seconds| Instant::from_origin(Duration::from_secs(seconds));
        let node = NodeId(2);
        let mut silence = UnresponsiveMembers::default();
        let mut look = |now, silent| silence.look(at(now), &BTreeMap::from([(node, Duration::from_secs(silent))]));
        assert_eq!(look(10, 0), []);
        assert_eq!(look(12, 2), []);
        assert_eq!(look(13, 3), [ReachabilityChange::Fell(node)]);
        assert_eq!(look(99, 89), []);
        assert_eq!(look(100, 0), [ReachabilityChange::Returned(node, Duration::from_secs(90))]);
        assert_eq!(look(101, 1), []);
        look(110, 10);
        assert_eq!(silence.look(at(111), &BTreeMap::new()), [], "it was removed");
        assert!(silence.0.is_empty());
    }
}
