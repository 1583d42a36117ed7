//! A loopback port through which one user's programs reach a secured cluster. It adds TLS and the user's token.

use std::collections::BTreeSet;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use http::header::AUTHORIZATION;
use http::{HeaderMap, HeaderValue, Request, Response};
use http_body_util::BodyExt;
use tidemill_proto::calls::{FORWARD_HEADER, LEADERLESS_HEADER, UPLOAD_PATH};
use tidemill_proto::{convert, pb};
use tokio::net::TcpListener;
use tonic::body::Body;
use tonic::{Code, Status};
use tower::ServiceExt;

use crate::{ChannelPool, Peer, Port, SecurityContext, Tls, Token, describe, local_user, serve_grpc};

#[derive(Debug)]
pub struct Proxy {
    coordinators: Vec<String>,
    /// Counts failures, and thereby selects the coordinator in use. The program retries a failed call.
    turn: AtomicUsize,
    /// The coordinators whose last answer was that they have no cluster.
    empty: Mutex<BTreeSet<String>>,
    guard: SecurityContext,
    bearer: HeaderValue,
}

impl Proxy {
    pub fn new(coordinators: Vec<String>, token: &Token) -> Self {
        let guard = SecurityContext::client(Tls::without_certificate(token.trust.clone()));
        Self { coordinators, turn: AtomicUsize::new(0), empty: Mutex::default(), guard, bearer: token.bearer() }
    }

    /// Serves until the future is dropped. The box keeps the proxy's code out of the command line's crate, which is not
    /// optimised.
    pub fn serve(self, listener: TcpListener) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        Box::pin(self.accept_all(listener))
    }

    async fn accept_all(self, listener: TcpListener) {
        tidemill_proto::names::prefetch(&self.coordinators);
        let proxy = Arc::new(self);
        let connection = |accepted| {
            let proxy = Arc::clone(&proxy);
            // Each program has its own connections, so a stopped program cannot exhaust another's flow control window.
            let channels = ChannelPool::new(proxy.guard.clone());
            serve_grpc(accepted, move |peer, request| Arc::clone(&proxy).answer(channels.clone(), peer, request))
        };
        Port::new(listener, SecurityContext::default(), "programs").serve(std::future::pending(), connection).await;
    }

    async fn answer(
        self: Arc<Self>,
        channels: ChannelPool,
        peer: Arc<Peer>,
        mut request: Request<Body>,
    ) -> Response<Body> {
        if peer.user != Some(local_user::own()) {
            let message = "access denied: this proxy is another user's; start your own with `tidemill proxy`";
            return Status::unauthenticated(message).into_http();
        }
        peer.prove();
        request.headers_mut().insert(AUTHORIZATION, self.bearer.clone());
        request.headers_mut().insert(FORWARD_HEADER, HeaderValue::from_static("1"));
        let turn = self.turn.load(Ordering::Relaxed);
        let address = self.coordinators.get(turn % self.coordinators.len().max(1)).cloned().unwrap_or_default();
        // A program that gives up on a silent coordinator drops this future, which also counts as a failure.
        let mut attempt = CoordinatorSwitchGuard { proxy: &self, turn, failed: true };
        let mut response = channels.pass_on(&address, request).await;
        let code = Status::from_header_map(response.headers()).map(|status| status.code());
        attempt.failed = matches!(code, Some(Code::Unavailable | Code::FailedPrecondition))
            || response.headers().contains_key(LEADERLESS_HEADER);
        name_leaderless(&address, response.headers_mut());
        self.hide_empty(address, response.headers_mut());
        hide_leader(response.headers_mut());
        response.map(|body| {
            Body::new(body.map_frame(|mut frame| {
                if let Some(trailers) = frame.trailers_mut() {
                    hide_leader(trailers);
                }
                frame
            }))
        })
    }

    /// Lets the program try again while only some coordinators have no cluster. It takes the proxy for all of them.
    fn hide_empty(&self, address: String, headers: &mut HeaderMap) {
        let detail = Status::from_header_map(headers).as_ref().and_then(convert::error_detail);
        let mut empty = self.empty.lock().unwrap_or_else(PoisonError::into_inner);
        if detail.is_none_or(|detail| detail.kind() != pb::ErrorKind::NotInitialized) {
            empty.remove(&address);
            return;
        }
        let retry = convert::status(pb::ErrorKind::NoLeader, format!("{address} has not joined the cluster"), None);
        empty.insert(address);
        if !self.coordinators.iter().all(|coordinator| empty.contains(coordinator)) {
            retry.add_header(headers).expect("the message is encoded as a header");
        }
    }
}

struct CoordinatorSwitchGuard<'a> {
    proxy: &'a Proxy,
    turn: usize,
    failed: bool,
}

impl Drop for CoordinatorSwitchGuard<'_> {
    fn drop(&mut self) {
        if self.failed {
            self.proxy.turn.fetch_max(self.turn + 1, Ordering::Relaxed);
        }
    }
}

/// Names the coordinator that knows no leader. The program knows only the proxy's address.
fn name_leaderless(address: &str, headers: &mut HeaderMap) {
    let Some(status) = Status::from_header_map(headers) else { return };
    if convert::error_detail(&status).is_some_and(|detail| detail.kind() == pb::ErrorKind::NoLeader) {
        let named =
            convert::status(pb::ErrorKind::NoLeader, format!("coordinator {address}: {}", status.message()), None);
        named.add_header(headers).expect("the message is encoded as a header");
    }
}

/// Removes a leader hint. The program would follow it past the proxy, without TLS.
fn hide_leader(headers: &mut HeaderMap) {
    let detail = Status::from_header_map(headers).as_ref().and_then(convert::error_detail);
    if detail.is_some_and(|detail| detail.leader.is_some()) {
        let retry = convert::status(pb::ErrorKind::NoLeader, "the leader has just changed; try again", None);
        retry.add_header(headers).expect("the message is a valid header");
    }
}

impl ChannelPool {
    /// Sends a call to a coordinator without decoding it.
    pub async fn pass_on(&self, address: &str, request: Request<Body>) -> Response<Body> {
        let is_upload = request.uri().path() == UPLOAD_PATH;
        let channel = if is_upload { self.for_upload(address) } else { self.shared(address) };
        let failure = match channel {
            Ok(channel) => match channel.oneshot(request).await {
                Ok(response) => return response,
                Err(error) => Status::from_error(error.into()),
            },
            Err(status) => status,
        };
        Status::unavailable(format!("cannot reach coordinator {address}: {}", describe(&failure))).into_http()
    }
}
