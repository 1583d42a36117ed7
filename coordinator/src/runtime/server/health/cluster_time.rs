//! Tracks cluster time on each coordinator, and checks the local wall clock against it.
//!
//! The leader sets all replicated timestamps. Followers ask the leader for the time, because applied entries may be
//! old.

use std::time::Duration;

use tidemill_model::refusal::RefusalCode;
use tidemill_model::time::{Timestamp, duration_text};
use tidemill_proto::refusal::has_code;
use tidemill_proto::{convert, pb};
use tidemill_security::ChannelPool;
use tokio::sync::watch;

use crate::runtime::clock::{Clock, until_next};
use crate::runtime::raft::{HealthAlarm, raft_client};
use crate::runtime::replicated_log::{Leadership, ReplicatedLog};
use crate::runtime::server::node::Replica;

const INTERVAL: Duration = Duration::from_secs(2);

/// Time limit for the leader's response. It also bounds the error of the reported time.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// Clock offset that raises an alarm. NTP keeps machines within milliseconds.
const FAR: Duration = Duration::from_secs(5);

impl Replica {
    /// Returns the cluster time elapsed since `then`.
    pub(crate) fn age(&self, then: Timestamp) -> Duration {
        match &*self.leader.borrow() {
            Some(leader) => leader.age(then),
            None => self.log.state().ahead().time(Clock::default().wall()).since(then),
        }
    }

    /// Returns the leader's time, or `None` if it is unavailable. Followers also copy the counts of failed checkpoints
    /// and the points of charts, so that they survive a leader change.
    async fn cluster_time(&self, channels: &ChannelPool) -> Option<Timestamp> {
        if let Some(leader) = self.leader.borrow().as_ref() {
            return Some(leader.time());
        }
        let Leadership::Follower { leader: Some(leader) } = *self.log.leadership().borrow() else { return None };
        let address = self.log.members().remove(&leader)?.raft_address;
        let mut client = raft_client(channels, &address)?;
        let request = pb::IdentifyRequest { points_after_ms: Some(self.trends.newest_ms()), ..Default::default() };
        let answer = tokio::time::timeout(ANSWER_TIMEOUT, client.identify(request)).await.ok()?.ok()?;
        let pb::IdentifyResponse { cluster_ms, failed_checkpoints, points, .. } = answer.into_inner();
        self.trends.learn(points);
        let time = cluster_ms.map(Timestamp)?;
        let count = |failed: pb::FailedCheckpoints| Some((convert::job_id(&failed.job, "job").ok()?, failed.count));
        self.log.state().failed_checkpoints().replace(failed_checkpoints.into_iter().filter_map(count).collect());
        Some(time)
    }

    /// Returns the alarm text if certificates fail by their start dates between this coordinator and all others. Such a
    /// coordinator cannot ask for the time.
    async fn shut_out_by_clock(&self, name: &str, channels: &ChannelPool) -> Option<String> {
        let mut side = None;
        for (_, member) in self.log.members().into_iter().filter(|(id, _)| *id != self.node) {
            let mut client = raft_client(channels, &member.raft_address)?;
            let answer =
                tokio::time::timeout(ANSWER_TIMEOUT, client.identify(pb::IdentifyRequest::default())).await.ok()?;
            let refusal = answer.err().filter(|refusal| has_code(refusal, RefusalCode::EarlyCertificate))?;
            // Either the other has refused this coordinator's certificate, or this coordinator the other's.
            side = Some(if refusal.code() == tonic::Code::Unauthenticated { "ahead of" } else { "behind" });
        }
        let remedy = "so they reject each other's certificates; correct the clock, and check NTP there";
        side.map(|side| format!("the clock of {name} is over a day {side} the other coordinators', {remedy}"))
    }
}

/// Raises an alarm while the wall clock is wrong. Runs until the coordinator stops.
pub(crate) async fn watch_clock(
    name: String,
    replica: Replica,
    channels: ChannelPool,
    clock: Clock,
    mut stopping: watch::Receiver<bool>,
) {
    while tokio::time::timeout(until_next(INTERVAL), stopping.wait_for(|stopping| *stopping)).await.is_err() {
        if let Some(time) = replica.cluster_time(&channels).await {
            let wall = clock.wall();
            replica.log.state().ahead().note(wall, time);
            replica.log.note_concern(HealthAlarm::Clock, judge(&name, wall, time));
        } else if let Some(alarm) = replica.shut_out_by_clock(&name, &channels).await {
            replica.log.note_concern(HealthAlarm::Clock, Some(alarm));
        }
    }
}

/// Returns the alarm text, or `None` if the wall clock is close enough.
fn judge(name: &str, wall: Timestamp, time: Timestamp) -> Option<String> {
    let ahead = wall.since(time);
    let behind = time.since(wall);
    if ahead.max(behind) < FAR {
        return None;
    }
    let (far, side, remark) = if ahead > behind {
        (duration_text(ahead), "ahead of", "")
    } else {
        let remark = "; if it is right, a leader's clock was ahead, and the cluster's time waits for the others";
        (duration_text(behind), "behind", remark)
    };
    Some(format!(
        "the clock of {name} is {far} {side} the cluster's time; correct the clock, and check NTP there{remark}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skewed_clock_alarm_names_the_difference() {
        let at = |seconds: u64| Timestamp(1_700_000_000_000 + seconds * 1000);
        assert_eq!(judge("c1", at(4), at(0)), None);
        assert_eq!(judge("c1", at(0), at(4)), None);
        let ahead = judge("c1", at(8 * 3600), at(0)).unwrap_or_default();
        assert!(ahead.starts_with("the clock of c1 is 8h ahead of the cluster's time"), "{ahead}");
        let behind = judge("c2", at(0), at(90)).unwrap_or_default();
        assert!(behind.starts_with("the clock of c2 is 1m 30s behind the cluster's time"), "{behind}");
    }
}
