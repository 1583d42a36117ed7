//! Carries executors' records over TLS. Jobs thus hold no key, and build without TLS.
//!
//! An executor is told that all its peers are at its relay's loopback port. Its handshake names the real peer.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use tidemill_model::execution::{Schedule, TaskManagerLocation};
use tidemill_model::id::{JobId, TaskManagerId};
use tidemill_proto::{convert, data_socket, frame, pb};
use tidemill_security::{AcceptedConnection, ExpectedMember, Port, SecurityContext, Stream};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, copy_bidirectional_with_sizes};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::timeout;
use tracing::{debug, warn};

use super::data_port::HANDSHAKE_TIMEOUT;
use super::spawn::{TaskKind, spawn};

/// Four TLS records, which is also rustls's send buffer.
const BUFFER_BYTES: usize = 64 << 10;

type Peers = BTreeMap<TaskManagerId, TaskManagerLocation>;

/// One executor's way out. Dropping it closes the port; open connections drain.
#[derive(Debug)]
pub(crate) struct Relay {
    address: SocketAddr,
    peers: watch::Sender<Peers>,
}

/// The addresses that a relay has replaced with its own.
#[derive(Debug)]
pub(crate) struct RelayedPeerAddresses {
    relay: SocketAddr,
    peers: watch::Receiver<Peers>,
}

#[derive(Debug, Clone)]
struct OutboundRelayContext {
    guard: SecurityContext,
    job: JobId,
    /// The executor's user.
    user: u32,
    peers: watch::Receiver<Peers>,
    peer_timeout: Duration,
}

impl Relay {
    pub(crate) async fn start(
        guard: SecurityContext,
        job: JobId,
        user: u32,
        peer_timeout: Duration,
    ) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let relay = Self { address: listener.local_addr()?, peers: watch::Sender::default() };
        let outbound = OutboundRelayContext { guard, job, user, peers: relay.peers.subscribe(), peer_timeout };
        let mut alive = relay.peers.subscribe();
        let dropped = async move { while alive.changed().await.is_ok() {} };
        let port = Port::new(listener, SecurityContext::default(), "executors");
        spawn(TaskKind::Connection, job, port.serve(dropped, move |accepted| outbound.clone().serve(accepted)));
        Ok(relay)
    }

    pub(crate) fn real_addresses(&self) -> RelayedPeerAddresses {
        RelayedPeerAddresses { relay: self.address, peers: self.peers.subscribe() }
    }

    /// Remembers the peers' addresses, and replaces them with the relay's.
    pub(crate) fn divert(&self, schedule: &mut Schedule) {
        self.peers.send_modify(|peers| peers.extend(schedule.task_managers.clone()));
        for location in schedule.task_managers.values_mut() {
            location.data_address = self.address.to_string();
        }
    }
}

impl RelayedPeerAddresses {
    /// Puts the peers' addresses back into an executor's message, which names each peer as `name (address)`.
    pub(crate) fn restore(&self, text: &mut String) {
        for TaskManagerLocation { name, data_address, .. } in self.peers.borrow().values() {
            *text = text.replace(&format!("{name} ({})", self.relay), &format!("{name} ({data_address})"));
        }
    }
}

impl OutboundRelayContext {
    /// After a failure, the executor sees a closed connection and dials again.
    async fn serve(self, accepted: AcceptedConnection) {
        let Ok(Some((local, handshake, peer))) = timeout(HANDSHAKE_TIMEOUT, self.admit(accepted)).await else { return };
        tidemill_proto::names::prepare(&peer.data_address).await;
        let dial = async {
            let mut remote =
                self.guard.connect(&peer.data_address, &ExpectedMember::TaskManager(peer.name.0.clone())).await?;
            remote.write_all(&frame::encode(&handshake)?).await?;
            remote.flush().await.map(|()| remote)
        };
        match timeout(self.peer_timeout, dial).await.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            Ok(remote) => copy(remote, local, self.peer_timeout).await,
            Err(error) => {
                warn!(job_id = %self.job, "cannot relay records to {} ({}): {error}", peer.name, peer.data_address)
            }
        }
    }

    /// Admits only the executor's user, for its job and the peers in its schedule.
    async fn admit(&self, accepted: AcceptedConnection) -> Option<(Stream, pb::DataHandshake, TaskManagerLocation)> {
        let opened = accepted.open_for_records().await.ok()?;
        let (mut local, caller) = opened.filter(|(_, caller)| caller.user == Some(self.user))?;
        let handshake: pb::DataHandshake = frame::read(&mut local, frame::HANDSHAKE_LIMIT).await.ok()??;
        convert::job_id(&handshake.job, "DataHandshake.job").ok().filter(|job| *job == self.job)?;
        let to = convert::task_manager_id(&handshake.to_task_manager, "DataHandshake.to_task_manager").ok()?;
        let peer = self.peers.borrow().get(&to).cloned()?;
        caller.prove();
        Some((local, handshake, peer))
    }
}

/// Copies in both directions until the connection ends.
pub(crate) async fn copy(mut remote: Stream, mut local: impl AsyncRead + AsyncWrite + Unpin, peer_timeout: Duration) {
    let copied = async {
        let socket = match &remote {
            Stream::Left(socket) => socket,
            Stream::Right(encrypted) => encrypted.get_ref().0,
        };
        data_socket::watch_peer(socket, peer_timeout)?;
        copy_bidirectional_with_sizes(&mut remote, &mut local, BUFFER_BYTES, BUFFER_BYTES).await
    };
    if let Err(error) = copied.await {
        debug!("cannot relay records: {error}");
    }
}

/// Connects two sockets. They use TCP, because executors set TCP options on theirs.
pub(crate) async fn socket_pair() -> io::Result<(TcpStream, TcpStream)> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    let dialled = TcpStream::connect(listener.local_addr()?).await?;
    dialled.set_nodelay(true)?;
    loop {
        let (accepted, from) = listener.accept().await?;
        // Another user may have connected first.
        if from == dialled.local_addr()? {
            return Ok((accepted, dialled));
        }
    }
}

#[cfg(test)]
mod tests {
    use tidemill_model::id::TaskManagerName;
    use uuid::Uuid;

    use super::*;

    #[tokio::test]
    async fn errors_name_the_peer_not_the_relay() {
        let relay = Relay::start(SecurityContext::default(), JobId(Uuid::nil()), 0, Duration::ZERO).await.unwrap();
        let id = TaskManagerId(Uuid::nil());
        let peer = TaskManagerLocation { id, name: TaskManagerName("w2".into()), data_address: "b:6121".into() };
        let mut schedule = Schedule { task_managers: BTreeMap::from([(id, peer)]), ..Schedule::default() };
        relay.divert(&mut schedule);
        let mut text = format!("lost w2 ({})", schedule.task_managers[&id].data_address);
        relay.real_addresses().restore(&mut text);
        assert_eq!(text, "lost w2 (b:6121)");
    }
}
