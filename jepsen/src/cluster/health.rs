//! Health checks after faults: every server is alive, and every coordinator has caught up.

use std::time::Duration;

use super::{Cluster, POLL};
use crate::clock;
use crate::host::{Host, Role};

/// Time allowed for a coordinator to catch up after the last fault.
const FOLLOW_LIMIT: Duration = Duration::from_secs(20);

impl Cluster {
    /// Describes the servers that exited unexpectedly. Each exit is reported once.
    pub fn ended_by_themselves(&mut self) -> anyhow::Result<Vec<String>> {
        let hosts: Vec<Host> = self.processes.keys().copied().filter(|host| host.role != Role::Client).collect();
        let mut ended = Vec::new();
        for host in hosts {
            if let Some(end) = self.exited(host)?
                && let Some(process) = self.take(host)
            {
                let log = format!("{host}-{}.err", process.incarnation);
                ended.push(format!("{log}: the server on {host} ended unexpectedly: {end}"));
            }
        }
        Ok(ended)
    }

    /// Waits until every coordinator knows a leader and reaches the currently highest applied index. Describes the
    /// coordinators that time out.
    pub fn that_do_not_follow(&self) -> anyhow::Result<Vec<String>> {
        let reached = self.applied()?.into_iter().filter_map(|(_, _, applied)| applied).max().unwrap_or_default();
        let deadline = clock::now() + clock::nanos(FOLLOW_LIMIT);
        loop {
            let behind: Vec<_> = self
                .applied()?
                .into_iter()
                .filter(|(_, leader, applied)| leader.is_none() || applied.is_none_or(|applied| applied < reached))
                .collect();
            if behind.is_empty() || clock::now() > deadline {
                return Ok(behind.into_iter().map(|look| in_words(look, reached)).collect());
            }
            clock::pause(POLL);
        }
    }

    /// Queries each coordinator for its leader and applied index.
    fn applied(&self) -> anyhow::Result<Vec<HealthSample>> {
        let mut addresses = self.addresses();
        // Unexpected exits have already been reported.
        addresses.retain(|host, _| self.process(*host).is_some());
        let clients: Vec<_> =
            addresses.into_iter().map(|(host, address)| (host, self.client_of(vec![address]))).collect();
        self.clients.run(async move {
            let mut looks = Vec::new();
            for (host, client) in clients {
                let status = client.cluster_status().await.into_iter().next();
                let status = status.and_then(|(_, answer)| answer.ok());
                let leader = status.as_ref().and_then(|status| status.leader()).map(|leader| leader.name.clone());
                looks.push((host, leader, status.map(|status| status.applied_index)));
            }
            looks
        })
    }
}

/// A coordinator, its known leader, and its applied index (`None`: no answer).
type HealthSample = (Host, Option<String>, Option<u64>);

fn in_words((host, leader, applied): HealthSample, reached: u64) -> String {
    match (leader, applied) {
        (_, None) => format!("{host} does not answer although nothing is broken any more"),
        (None, Some(_)) => format!("{host} knows no leader although nothing is broken any more"),
        (Some(leader), Some(applied)) => {
            format!("{host} has applied the log up to {applied}, and not up to {reached}, although {leader} leads")
        }
    }
}
