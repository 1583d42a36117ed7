//! Backs off after failed elections, to give other candidates and slow disks or networks time.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use uuid::Uuid;

use super::raft_log::RaftLog;

/// Number of failed elections before the backoff starts. Randomized timeouts usually resolve a split vote at the next
/// try.
const FAILURES_WITHOUT_PAUSE: u32 = 2;

/// A pause is at most the election timeout times two to this power.
const DOUBLINGS_MAX: u32 = 5;

/// Returns the backoff after `failures` elections. `chance` adds up to 100% jitter, to desynchronize replicas.
fn pause(failures: u32, timeout: Duration, chance: u8) -> Duration {
    let Some(doublings) = failures.checked_sub(FAILURES_WITHOUT_PAUSE) else { return Duration::ZERO };
    let least = timeout * 2_u32.pow(doublings.min(DOUBLINGS_MAX)) / 2;
    least + least * u32::from(chance) / u32::from(u8::MAX)
}

/// Pauses this replica between its elections. Runs until Raft stops.
pub(super) async fn pace_elections(log: Arc<RaftLog>, timeout: Duration) {
    let mut server = log.raft().server_metrics();
    let mut failures = 0;
    let mut stood_in = 0;
    loop {
        let (leader, stands_in) = {
            let seen = server.borrow_watched();
            let stands = !seen.vote.committed && seen.vote.leader_id.voted_for == seen.id;
            (seen.current_leader.is_some(), stands.then_some(seen.vote.leader_id.term))
        };
        if leader {
            if failures > FAILURES_WITHOUT_PAUSE {
                tracing::info!(failures, "a leader was elected");
            }
            failures = 0;
        } else if let Some(term) = stands_in.filter(|term| *term > stood_in) {
            stood_in = term;
            // The current election may still succeed, and a new election would delay it.
            let wait = pause(failures, timeout, Uuid::new_v4().as_bytes()[0]);
            if failures == FAILURES_WITHOUT_PAUSE {
                tracing::warn!(term, failures, "elections keep failing; check for slow disks or a slow network");
            }
            failures += 1;
            if !wait.is_zero() {
                log.rest(true);
                let elected = async {
                    while server.changed().await.is_ok() && server.borrow_watched().current_leader.is_none() {}
                };
                // An elected leader ends the pause, because any later election has a new cause.
                drop(tokio::time::timeout(wait, elected).await);
                log.rest(false);
                continue;
            }
        }
        if server.changed().await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn election_backoff_is_capped_and_jittered() {
        let timeout = Duration::from_millis(200);
        let pauses = |chance| [0, 1, 2, 3, 4, 7, 99].map(|failures| pause(failures, timeout, chance).as_millis());
        assert_eq!(pauses(0), [0, 0, 100, 200, 400, 3200, 3200]);
        assert_eq!(pauses(255), [0, 0, 200, 400, 800, 6400, 6400]);
    }
}
