//! The data port: reads each connection's handshake, then passes the connection to its executor or refuses it.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::http::HeaderMap;
use tidemill_model::id::AttemptNumber;
use tidemill_proto::data_socket::PEER_TIMEOUT_DEFAULT;
use tidemill_proto::pb::data_handshake_answer::Answer;
use tidemill_proto::version::DATA_PROTOCOL_VERSION;
use tidemill_proto::{convert, frame, pb};
use tidemill_security::access::RECORDS;
use tidemill_security::{AcceptedConnection, AccessDenied, Port, Stream};
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use tracing::{debug, warn};

use super::agent_loop::{AgentMessage, DataConnectionDecision};
use super::executor::Connection;
use super::gate::AccessGate;
use super::metrics::{ConnectionRefusalReason, Metrics};
use super::pings::PingResponder;
use super::relay;
use crate::engine::Handshake;

pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// A connection that the agent serves after its handshake.
enum OpenConnection {
    /// An encrypted connection, and the agent's end of the executor's socket.
    Relayed(Stream, TcpStream),
    /// A coordinator's connection, with its first ping.
    Pinged(Stream, pb::DataHandshake),
}

/// Accepts connections until the task is aborted.
pub(crate) async fn run(
    listener: TcpListener,
    gate: AccessGate,
    pings: PingResponder,
    inbox: mpsc::Sender<AgentMessage>,
    metrics: Arc<Metrics>,
) {
    let connection = |accepted| serve(accepted, gate.clone(), pings.clone(), inbox.clone(), Arc::clone(&metrics));
    Port::new(listener, gate.guard.clone(), RECORDS).serve(std::future::pending(), connection).await;
}

async fn serve(
    accepted: AcceptedConnection,
    gate: AccessGate,
    pings: PingResponder,
    inbox: mpsc::Sender<AgentMessage>,
    metrics: Arc<Metrics>,
) {
    let error = match timeout(HANDSHAKE_TIMEOUT, receive(accepted, &gate, &inbox, &metrics)).await {
        Ok(Ok(None)) => return,
        // The dialling side notices a cut sooner.
        Ok(Ok(Some(OpenConnection::Relayed(remote, local)))) => {
            return relay::copy(remote, local, PEER_TIMEOUT_DEFAULT).await;
        }
        Ok(Ok(Some(OpenConnection::Pinged(socket, first)))) => return pings.serve(socket, first).await,
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("no handshake within {HANDSHAKE_TIMEOUT:?}"),
    };
    metrics.refuse_connection(ConnectionRefusalReason::NoHandshake);
    debug!("cannot receive data connection: {error}");
}

/// Handles one handshake. Returns `None` unless the agent must serve the connection further.
/// Fails if no valid handshake arrives or the peer disconnects.
async fn receive(
    accepted: AcceptedConnection,
    gate: &AccessGate,
    inbox: &mpsc::Sender<AgentMessage>,
    metrics: &Metrics,
) -> io::Result<Option<OpenConnection>> {
    let Some((mut socket, peer)) = accepted.open_for_records().await? else { return Ok(None) };
    let Some(handshake) = frame::read::<pb::DataHandshake>(&mut socket, frame::HANDSHAKE_LIMIT).await? else {
        return Ok(None);
    };
    match gate.admit(&peer, RECORDS, &HeaderMap::new()) {
        Ok(()) => {}
        // The peer is probably about to renew its certificate. Without an answer, it dials again for a while.
        Err(AccessDenied::Certificate(_)) => return Ok(None),
        Err(refusal) => return last_words(socket, Answer::Refused, &refusal.to_string()).await,
    }
    let version = handshake.protocol_version;
    if version != DATA_PROTOCOL_VERSION {
        metrics.refuse_connection(ConnectionRefusalReason::Version);
        let here = DATA_PROTOCOL_VERSION;
        let reason = format!("the peer uses protocol version {version}, but this release uses {here}");
        warn!("refused a data connection: {reason}");
        return last_words(socket, Answer::Refused, &reason).await;
    }
    if handshake.ping.is_some() {
        return Ok(Some(OpenConnection::Pinged(socket, handshake)));
    }
    match rule(&handshake, inbox).await {
        DataConnectionDecision::NotYet => last_words(socket, Answer::NotYet, "the executor is not there yet").await,
        DataConnectionDecision::Refused(reason) => {
            metrics.refuse_connection(ConnectionRefusalReason::Misled);
            warn!("refused a data connection: {reason}");
            last_words(socket, Answer::Refused, &reason).await
        }
        DataConnectionDecision::Pass(connections) => {
            let Ok(place) = connections.try_reserve() else {
                return last_words(socket, Answer::NotYet, "the executor is busy").await;
            };
            let (socket, relayed) = match socket {
                Stream::Left(plain) => (plain, None),
                encrypted @ Stream::Right(_) => {
                    let (executors, own) = relay::socket_pair().await?;
                    (executors, Some(OpenConnection::Relayed(encrypted, own)))
                }
            };
            let socket = socket.into_std()?;
            // Executor threads use blocking I/O.
            socket.set_nonblocking(false)?;
            place.send(Connection { handshake, socket, plain: !peer.encrypted });
            Ok(relayed)
        }
    }
}

async fn rule(handshake: &pb::DataHandshake, inbox: &mpsc::Sender<AgentMessage>) -> DataConnectionDecision {
    let handshake = match decode_handshake(handshake) {
        Ok(handshake) => handshake,
        Err(error) => return DataConnectionDecision::Refused(error.to_string()),
    };
    let (reply, ruling) = oneshot::channel();
    if inbox.send(AgentMessage::Admit { handshake, reply }).await.is_err() {
        return DataConnectionDecision::NotYet;
    }
    ruling.await.unwrap_or(DataConnectionDecision::NotYet)
}

/// Sends the answer and closes the connection. A disconnected peer is not an error.
async fn last_words(mut socket: Stream, answer: Answer, reason: &str) -> io::Result<Option<OpenConnection>> {
    let message = pb::DataHandshakeAnswer { answer: answer.into(), reason: reason.to_owned() };
    if let Err(error) = socket.write_all(&frame::encode(&message)?).await {
        debug!("cannot answer data connection: {error}");
        return Ok(None);
    }
    // The peer may have disconnected.
    let _ = socket.shutdown().await;
    Ok(None)
}

fn decode_handshake(handshake: &pb::DataHandshake) -> Result<Handshake, convert::Error> {
    Ok(Handshake {
        cluster: convert::cluster_id(&handshake.cluster_id, "DataHandshake.cluster_id")?,
        job: convert::job_id(&handshake.job, "DataHandshake.job")?,
        attempt: AttemptNumber(handshake.attempt),
        to: convert::task_manager_id(&handshake.to_task_manager, "DataHandshake.to_task_manager")?,
    })
}
