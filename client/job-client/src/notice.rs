//! Tells the user of a command or a submitting program about a slow search for the leader.

use std::pin::pin;
use std::time::Duration;

use super::{ClusterStatus, Error, JobClient};

/// Delay before reporting a slow leader search. A killed leader is replaced much sooner.
const SILENCE_MAX: Duration = Duration::from_secs(2);

/// Waits for a leader and prints a notice if the search is slow.
///
/// # Errors
/// No leader is found within the client's timeout.
pub async fn find_leader(client: &JobClient) -> Result<ClusterStatus, Error> {
    let mut search = pin!(client.leader_status());
    match tokio::time::timeout(SILENCE_MAX, &mut search).await {
        Ok(found) => found,
        Err(_) => {
            eprintln!("looking for a leader at {}", client.coordinators().join(", "));
            let impatient = client.clone().with_timeout(Duration::ZERO);
            tokio::select! {
                biased;
                found = &mut search => return found,
                Err(error) = impatient.leader_status() => eprintln!("{error}; trying again until client.timeout has passed"),
            }
            search.await
        }
    }
}
