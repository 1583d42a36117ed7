//! Sends pings to the task managers' data ports.
//!
//! Each coordinator keeps a connection open, so that a ping takes one round trip even if it is a new leader's first.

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

/// Time for one ping. A timeout does not prove that the process died.
const PING_TIMEOUT: Duration = Duration::from_secs(2);

/// The same on a new connection, which with TLS takes three round trips of up to 1 s.
const FIRST_PING_TIMEOUT: Duration = Duration::from_secs(4);

/// Time for which an unused connection stays open. The task manager closes it then.
const IDLE_MAX: Duration = Duration::from_secs(10);

/// Age at which a routine ping replaces a connection. Only a new one meets a new firewall or certificate.
const AGE_MAX: Duration = Duration::from_secs(30);

#[derive(Debug)]
struct PingConnection {
    socket: Stream,
    opened: Instant,
    used: Instant,
}

#[derive(Debug)]
pub(crate) struct PingClient {
    guard: SecurityContext,
    /// This coordinator's address for task managers.
    client_address: String,
    clock: Clock,
    idle: Mutex<BTreeMap<TaskManagerId, PingConnection>>,
}

impl PingClient {
    pub(crate) fn new(guard: SecurityContext, client_address: String) -> Self {
        Self { guard, client_address, clock: Clock::default(), idle: Mutex::default() }
    }

    fn idle(&self) -> MutexGuard<'_, BTreeMap<TaskManagerId, PingConnection>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn close_idle(&self) {
        let now = self.clock.now();
        self.idle().retain(|_, connection| now.since(connection.used) < IDLE_MAX);
    }

    pub(crate) async fn ping(&self, cluster: ClusterId, to: &TaskManagerLocation, epoch: LeaderEpoch) -> PingOutcome {
        let ping = pb::DataHandshake {
            protocol_version: DATA_PROTOCOL_VERSION,
            cluster_id: convert::uuid_bytes(cluster.0),
            job: convert::uuid_bytes(Uuid::nil()),
            to_task_manager: convert::uuid_bytes(to.id.0),
            ping: Some(pb::Ping { epoch: epoch.0, client_address: self.client_address.clone() }),
            ..pb::DataHandshake::default()
        };
        let open = self.take_idle(to.id, epoch == LeaderEpoch::default());
        let limit = if open.is_some() { PING_TIMEOUT } else { FIRST_PING_TIMEOUT };
        match timeout(limit, self.ask(to, open, &ping)).await {
            Ok(Ok((Answer::NotYet, connection))) => {
                self.retain(to.id, connection);
                PingOutcome::Answered
            }
            Ok(Ok(_)) => PingOutcome::Denied,
            Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => PingOutcome::Refused,
            // TLS reports an unwanted certificate in this way.
            Ok(Err(error)) if error.kind() == io::ErrorKind::InvalidData => PingOutcome::Denied,
            Ok(Err(_)) | Err(_) => PingOutcome::Silent,
        }
    }

    fn take_idle(&self, id: TaskManagerId, is_routine: bool) -> Option<PingConnection> {
        let mut idle = self.idle();
        let is_old = self.clock.now().since(idle.get(&id)?.opened) >= AGE_MAX;
        if is_routine && is_old { None } else { idle.remove(&id) }
    }

    /// Retains the connection, unless a newer one is idle.
    fn retain(&self, id: TaskManagerId, connection: PingConnection) {
        let mut idle = self.idle();
        if idle.get(&id).is_none_or(|other| other.opened <= connection.opened) {
            idle.insert(id, PingConnection { used: self.clock.now(), ..connection });
        }
    }

    async fn connect(&self, to: &TaskManagerLocation) -> io::Result<PingConnection> {
        let socket = self.guard.connect(&to.data_address, &ExpectedMember::TaskManager(to.name.0.clone())).await?;
        let opened = self.clock.now();
        Ok(PingConnection { socket, opened, used: opened })
    }

    /// Dials again after an error, because a dying process resets connections before its port refuses them.
    async fn ask(
        &self,
        to: &TaskManagerLocation,
        open: Option<PingConnection>,
        ping: &pb::DataHandshake,
    ) -> io::Result<(Answer, PingConnection)> {
        let first = match open {
            Some(connection) => Ok(connection),
            None => self.connect(to).await,
        };
        if let Ok(connection) = first
            && let Ok(answered) = exchange(connection, ping).await
        {
            return Ok(answered);
        }
        exchange(self.connect(to).await?, ping).await
    }
}

async fn exchange(mut connection: PingConnection, ping: &pb::DataHandshake) -> io::Result<(Answer, PingConnection)> {
    let socket = &mut connection.socket;
    socket.write_all(&frame::encode(ping)?).await?;
    socket.flush().await?;
    let answer: Option<pb::DataHandshakeAnswer> = frame::read(socket, frame::HANDSHAKE_LIMIT).await?;
    Ok((answer.ok_or(io::ErrorKind::UnexpectedEof)?.answer(), connection))
}
