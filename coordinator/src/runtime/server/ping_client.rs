//! Sends pings to the task managers' data ports, and keeps a connection open while they follow each other closely.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tidemill_model::execution::TaskManagerLocation;
use tidemill_model::id::{ClusterId, LeaderEpoch, TaskManagerId};
use tidemill_model::time::Instant;
use tidemill_proto::pb::data_handshake_answer::Answer;
use tidemill_proto::version::DATA_PROTOCOL_VERSION;
use tidemill_proto::{convert, frame, pb};
use tidemill_security::{ExpectedMember, SecurityContext, Stream};
use tokio::io::AsyncWriteExt;
use tokio::time::timeout;
use uuid::Uuid;

use crate::engine::leader::PingOutcome;
use crate::runtime::clock::Clock;

/// Time for one ping, including a new connection. A timeout does not prove that the process died.
const PING_TIMEOUT: Duration = Duration::from_secs(1);

/// Time for which an unused connection stays open.
const IDLE_MAX: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct PingClient {
    guard: SecurityContext,
    /// This coordinator's address for task managers.
    client_address: String,
    clock: Clock,
    /// Open connections, each with the time of its last answer.
    idle: Mutex<BTreeMap<TaskManagerId, (Stream, Instant)>>,
}

impl PingClient {
    pub(super) fn new(guard: SecurityContext, client_address: String) -> Self {
        Self { guard, client_address, clock: Clock::default(), idle: Mutex::default() }
    }

    fn idle(&self) -> MutexGuard<'_, BTreeMap<TaskManagerId, (Stream, Instant)>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn close_idle(&self) {
        let now = self.clock.now();
        self.idle().retain(|_, (_, used)| now.since(*used) < IDLE_MAX);
    }

    pub(super) async fn ping(&self, cluster: ClusterId, to: &TaskManagerLocation, epoch: LeaderEpoch) -> PingOutcome {
        let ping = pb::DataHandshake {
            protocol_version: DATA_PROTOCOL_VERSION,
            cluster_id: convert::uuid_bytes(cluster.0),
            job: convert::uuid_bytes(Uuid::nil()),
            to_task_manager: convert::uuid_bytes(to.id.0),
            ping: Some(pb::Ping { epoch: epoch.0, client_address: self.client_address.clone() }),
            ..pb::DataHandshake::default()
        };
        match timeout(PING_TIMEOUT, self.ask(to, &ping)).await {
            Ok(Ok((Answer::NotYet, socket))) => {
                // A follower pings only once.
                if epoch != LeaderEpoch::default() {
                    self.idle().insert(to.id, (socket, self.clock.now()));
                }
                PingOutcome::Answered
            }
            Ok(Ok(_)) => PingOutcome::Denied,
            Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => PingOutcome::Refused,
            // TLS reports an unwanted certificate in this way.
            Ok(Err(error)) if error.kind() == io::ErrorKind::InvalidData => PingOutcome::Denied,
            Ok(Err(_)) | Err(_) => PingOutcome::Silent,
        }
    }

    /// Dials again after an error, because a dying process resets connections before its port refuses them.
    async fn ask(&self, to: &TaskManagerLocation, ping: &pb::DataHandshake) -> io::Result<(Answer, Stream)> {
        let expected = ExpectedMember::TaskManager(to.name.0.clone());
        let open = self.idle().remove(&to.id);
        let first = match open {
            Some((socket, _)) => Ok(socket),
            None => self.guard.connect(&to.data_address, &expected).await,
        };
        if let Ok(socket) = first
            && let Ok(answered) = exchange(socket, ping).await
        {
            return Ok(answered);
        }
        exchange(self.guard.connect(&to.data_address, &expected).await?, ping).await
    }
}

async fn exchange(mut socket: Stream, ping: &pb::DataHandshake) -> io::Result<(Answer, Stream)> {
    socket.write_all(&frame::encode(ping)?).await?;
    socket.flush().await?;
    let answer: Option<pb::DataHandshakeAnswer> = frame::read(&mut socket, frame::HANDSHAKE_LIMIT).await?;
    Ok((answer.ok_or(io::ErrorKind::UnexpectedEof)?.answer(), socket))
}
