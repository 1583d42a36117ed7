//! Outgoing connections.

use std::io;
use std::time::Duration;

use hyper_util::rt::TokioIo;
use tidemill_model::refusal::Refusal;
use tidemill_proto::dial::tcp;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tonic::transport::{Channel, Endpoint, Uri};

use crate::{ExpectedMember, SecurityContext, Stream, Tls, send_queue};

/// As long as keep-alive probes take to detect a frozen peer.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);

impl SecurityContext {
    /// Connects to a member, with TLS if this process has a certificate. Until the guard is closed, a failed handshake
    /// falls back to a plain connection: the peer may not have its certificate yet.
    pub async fn connect(&self, address: &str, expected: &ExpectedMember) -> io::Result<Stream> {
        let failure = match self.tls() {
            Some(tls) => match handshake(tcp(address).await?, address, &tls, expected).await {
                Ok(stream) => return Ok(stream),
                Err(error) => error,
            },
            None => io::Error::other("this process has no certificate yet"),
        };
        if self.is_closed() { Err(failure) } else { tcp(address).await.map(Stream::Left) }
    }

    /// Creates a channel to a coordinator. It connects on first use and after each failure.
    pub fn channel(&self, endpoint: &Endpoint) -> Channel {
        let guard = self.clone();
        endpoint.connect_with_connector_lazy(tower::service_fn(move |uri: Uri| {
            let guard = guard.clone();
            let address = uri.authority().map(ToString::to_string).unwrap_or_default();
            async move {
                let mut stream = guard.connect(&address, &ExpectedMember::Coordinator).await?;
                send_queue::shorten(&mut stream).map(|()| TokioIo::new(stream))
            }
        }))
    }
}

async fn handshake(socket: TcpStream, address: &str, tls: &Tls, expected: &ExpectedMember) -> io::Result<Stream> {
    let connector = TlsConnector::from(std::sync::Arc::new(tls.client_config(expected)));
    // An ingress routes by this name. The verifier ignores it.
    let name = address.rsplit_once(':').and_then(|(host, _)| host.to_owned().try_into().ok());
    let connecting = connector.connect(name.unwrap_or(socket.peer_addr()?.ip().into()), socket);
    let connected = tokio::time::timeout(HANDSHAKE_TIMEOUT, connecting).await?;
    connected.map(|stream| Stream::Right(Box::new(stream.into()))).map_err(|error| {
        if let Some(rustls::Error::Other(other)) = error.get_ref().and_then(|inner| inner.downcast_ref())
            && let Some(refusal) = other.0.downcast_ref::<Refusal>()
        {
            return io::Error::other(refusal.during("cannot verify the server"));
        }
        io::Error::other(format!("cannot start TLS: {error}; the server may have no certificate"))
    })
}
