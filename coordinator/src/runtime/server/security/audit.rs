//! Records requests that have no command, and merges the coordinators' audit trails.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::future::join_all;
use tidemill_model::time::{Instant, Timestamp};
use tidemill_proto::pb;
use tidemill_proto::pb::security_client::SecurityClient;
use tidemill_security::describe;
use tonic::Status;

use crate::engine::replicated::SecurityCommand;
use crate::runtime::audit::AuditLine;
use crate::runtime::leader::LeaderHandle;
use crate::runtime::server::Node;
use crate::runtime::server::refusal::failed;

/// Limit on an answer's commands, and on its refusals. Both together fit into a default gRPC message.
const ANSWER_BYTES_MAX: usize = 1536 << 10;

const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// Clients repeat a request while they wait. Repetitions within this time are recorded once.
const REPETITION: Duration = Duration::from_secs(60);

/// Recently recorded requests, with their times.
#[derive(Debug, Default)]
pub(crate) struct AuditDeduplicator(Mutex<BTreeMap<String, Instant>>);

impl AuditDeduplicator {
    fn recent(&self, now: Instant) -> MutexGuard<'_, BTreeMap<String, Instant>> {
        let mut notes = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        notes.retain(|_, recorded| now.since(*recorded) < REPETITION);
        notes
    }
}

impl Node {
    /// Adds a line to each replica's audit trail, if the cluster is secured.
    pub(crate) async fn note(&self, handle: &LeaderHandle, action: &str, subject: String) -> Result<(), Status> {
        if self.secured(|_| ()).is_none() {
            return Ok(());
        }
        let request = format!("{:?} {action} {subject}", handle.origin());
        let now = self.clock().now();
        if !self.notes().recent(now).contains_key(&request) {
            self.propose(handle, action, SecurityCommand::Note { action: action.to_owned(), subject }).await?;
            self.notes().recent(now).insert(request, now);
        }
        Ok(())
    }

    /// Merges all trails: each has its own refusals, and lacks the commands that its replica received as a snapshot.
    pub(super) async fn read_audit(&self, request: pb::ReadAuditRequest) -> Result<pb::AuditLines, Status> {
        let mut lines: BTreeSet<AuditLine> = BTreeSet::new();
        let mut gaps: BTreeSet<String> = BTreeSet::new();
        if !request.own_only {
            let (replica, _) = self.leading()?;
            if self.secured(|_| ()).is_none() {
                gaps.insert("only refusals are recorded until you run `tidemill cluster secure`".to_owned());
            }
            let mut peers = replica.log.members();
            peers.remove(&replica.node);
            let answers = join_all(peers.values().map(|peer| self.ask_for_audit(&peer.client_address, request))).await;
            for (peer, answer) in peers.values().zip(answers) {
                let answer = answer.unwrap_or_else(|status| pb::AuditLines {
                    lines: Vec::new(),
                    gaps: vec![format!(
                        "audit entries of coordinator {} are missing: {}",
                        peer.name,
                        describe(&status)
                    )],
                });
                lines.extend(answer.lines.iter().filter_map(|line| serde_json::from_str::<AuditLine>(line).ok()));
                gaps.extend(answer.gaps);
            }
        }
        let since = Timestamp(self.clock().wall().0.saturating_sub(request.since_ms));
        let trail = self.audit().clone();
        let own = tokio::task::spawn_blocking(move || trail.read(since)).await.map_err(failed)?;
        lines.extend(own.map_err(|error| failed(format!("cannot read audit trail: {error}")))?);
        let kept = newest(&lines);
        if kept.len() < lines.len() {
            gaps.insert("older lines are left out; read audit.jsonl and refusals.jsonl in coordinator.dir".to_owned());
        }
        Ok(pb::AuditLines { lines: kept, gaps: gaps.into_iter().collect() })
    }

    async fn ask_for_audit(&self, address: &str, request: pb::ReadAuditRequest) -> Result<pb::AuditLines, Status> {
        let mut client = SecurityClient::new(self.channels().dedicated(address)?);
        let answer = client.read_audit(pb::ReadAuditRequest { own_only: true, ..request });
        Ok(tokio::time::timeout(ANSWER_TIMEOUT, answer).await.map_err(failed)??.into_inner())
    }
}

fn newest(lines: &BTreeSet<AuditLine>) -> Vec<String> {
    let mut command_bytes: usize = 0;
    let mut refusal_bytes: usize = 0;
    let mut kept: Vec<String> = Vec::new();
    for line in lines.iter().rev() {
        let used = if line.index.is_some() { &mut command_bytes } else { &mut refusal_bytes };
        if *used < ANSWER_BYTES_MAX {
            let text = line.json();
            *used += text.len();
            kept.push(text);
        }
    }
    kept.reverse();
    kept
}
