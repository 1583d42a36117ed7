//! The gate before all services: admits a request, records a refusal, or forwards the request to the leader.

use std::sync::Arc;

use axum::Router;
use axum::http::header::{AUTHORIZATION, USER_AGENT, WWW_AUTHENTICATE};
use axum::http::{HeaderMap, HeaderValue, Request, Response};
use tidemill_model::refusal::Refusal;
use tidemill_model::security::{ANONYMOUS, Digest, LOCAL, Role};
use tidemill_proto::calls::{FORWARD_HEADER, LEADERLESS_HEADER, STAY_HEADER};
use tidemill_security::access::{AccessLevel, Caller};
use tidemill_security::{AccessDenied, Accounts, ChannelPool, FORWARDING_AGENT, Member, MemberRole, Peer, PublicKey};
use tonic::Status;
use tonic::body::Body;
use tonic::metadata::{BinaryMetadataValue, MetadataMap};
use tonic::service::Routes;
use tower::ServiceExt;

use crate::engine::replicated::RequestOrigin;
use crate::runtime::raft::ReadIndexPolicy;
use crate::runtime::replicated_log::{Leadership, ReplicatedLog};
use crate::runtime::server::{Node, refusal};

/// The original caller's name and address. Believed only from a coordinator's certificate.
const FORWARDED_CALLER: &str = "tidemill-forwarded-caller";
const FORWARDED_FOR: &str = "tidemill-forwarded-for";
/// The name in a task manager's certificate, and the key that it has proved to hold.
const FORWARDED_MEMBER: &str = "tidemill-forwarded-member-bin";
const FORWARDED_KEY: &str = "tidemill-forwarded-key-bin";

const INIT_CLUSTER: &str = "/tidemill.v1.Client/InitCluster";

/// The only open method that is forwarded. It needs no more than the caller's key.
const ENROLL: &str = "/tidemill.v1.Join/Enroll";

/// Describes the coordinator that answers, so it is forwarded only on request.
const CLUSTER_STATUS: &str = "/tidemill.v1.Client/ClusterStatus";

/// An admitted request's caller. The gate attaches it to the request.
#[derive(Debug, Clone)]
pub(crate) struct CallerContext {
    pub(crate) caller: Caller,
    pub(crate) peer: Arc<Peer>,
    /// The key that the original caller has proved to hold, if any.
    pub(super) key: Option<PublicKey>,
    /// The original caller's address; `None` unless a coordinator has forwarded the request.
    forwarded_for: Option<String>,
    uri: axum::http::Uri,
    /// `None` without a token.
    authorization: Option<HeaderValue>,
}

impl CallerContext {
    pub(crate) fn of<T>(request: &tonic::Request<T>) -> Result<Self, Status> {
        request
            .extensions()
            .get()
            .cloned()
            .ok_or_else(|| refusal::internal("cannot serve call: the access check was bypassed"))
    }

    /// Tells whether the original caller is the server's own user.
    pub(super) fn is_own_user(&self, node: &Node) -> bool {
        self.forwarded_for.is_none() && node.keys().guard.is_own_user(&self.peer)
    }

    /// Replaces whatever the caller has claimed in the headers by what it has proved.
    fn vouch(&self, headers: HeaderMap) -> HeaderMap {
        let mut metadata = MetadataMap::from_headers(headers);
        let (member, key) = (self.task_manager().map(String::as_bytes), self.key.as_ref().map(PublicKey::bytes));
        for (name, value) in [(FORWARDED_MEMBER, member), (FORWARDED_KEY, key)] {
            metadata.remove_bin(name);
            value.into_iter().for_each(|value| drop(metadata.insert_bin(name, BinaryMetadataValue::from_bytes(value))));
        }
        let mut headers = metadata.into_headers();
        // A second forwarding could circle.
        headers.remove(FORWARD_HEADER);
        headers.remove(USER_AGENT);
        let RequestOrigin { caller, address } = self.origin();
        // A task manager's name may be any text.
        let caller = if member.is_some() { MemberRole::TaskManager.name().to_owned() } else { caller };
        for (name, value) in [(FORWARDED_CALLER, caller), (FORWARDED_FOR, address)] {
            headers.insert(name, HeaderValue::try_from(value).expect("user names and addresses are ASCII"));
        }
        headers
    }

    /// Wraps a message that this coordinator sends to the leader on the caller's behalf.
    pub(crate) fn forwarded<T>(&self, message: T) -> tonic::Request<T> {
        let headers = self.authorization.iter().map(|token| (AUTHORIZATION, token.clone())).collect();
        tonic::Request::from_parts(MetadataMap::from_headers(self.vouch(headers)), Default::default(), message)
    }

    pub(crate) fn origin(&self) -> RequestOrigin {
        let address = self.forwarded_for.clone().unwrap_or_else(|| self.peer.address.ip().to_canonical().to_string());
        RequestOrigin { caller: self.caller.to_string(), address }
    }
}

impl Accounts for Node {
    fn user(&self, token: &Digest) -> Option<(String, Role)> {
        let listed = self.secured(|state| {
            state.users.iter().find(|(_, user)| user.token == *token).map(|(name, user)| (name.clone(), user.role))
        });
        // A prepared cluster's administrator calls `cluster init` before any state exists.
        listed.unwrap_or_else(|| (self.keys().keyring()?.first_admin? == *token).then(|| ("admin".into(), Role::Admin)))
    }

    fn is_revoked(&self, key: &Digest) -> bool {
        self.secured(|state| state.enrolled.get(key).is_some_and(|known| known.revoked)) == Some(true)
    }
}

/// Answers a gRPC request. `channels` belongs to the request's connection.
pub(crate) async fn answer_grpc(
    node: Arc<Node>,
    routes: Routes,
    channels: ChannelPool,
    peer: Arc<Peer>,
    mut request: Request<Body>,
) -> Response<Body> {
    let (mut call, mut refusal) = node.admit(&peer, &request);
    if refusal == Some(AccessDenied::UnknownToken) && (node.replica().is_some() || request.uri().path() != INIT_CLUSTER)
    {
        // A coordinator that has not joined yet knows no user, and must not end a caller's search for the leader.
        let replica = match node.initialized() {
            Ok(replica) => replica,
            Err(status) => return status.into_http(),
        };
        // The user may be newer than this replica's state.
        if let Err(error) = replica.log.linearize_read(ReadIndexPolicy::Lease).await {
            return node.refused_by_log(&error).into_http();
        }
        (call, refusal) = node.admit(&peer, &request);
    }
    if let Some(refusal) = refusal {
        node.record(&call, &refusal);
        return Status::from(refusal).into_http();
    }
    if let Some(leader) = node.forwarding_address(&call, request.headers()) {
        *request.headers_mut() = call.vouch(std::mem::take(request.headers_mut()));
        return channels.pass_on(&leader, request).await;
    }
    let knows_no_leader = || node.replica().is_none_or(|replica| replica.log.status().leader.is_none());
    let is_leaderless = request.headers().contains_key(FORWARD_HEADER) && knows_no_leader();
    request.extensions_mut().insert(call);
    let Ok(mut response) = routes.oneshot(request).await;
    if is_leaderless {
        response.headers_mut().insert(LEADERLESS_HEADER, HeaderValue::from_static("1"));
    }
    response
}

pub(crate) async fn answer_http(
    node: Arc<Node>,
    router: Router,
    peer: Arc<Peer>,
    mut request: Request<Body>,
) -> Response<Body> {
    let (mut call, mut refusal) = node.admit(&peer, &request);
    // The user may be newer than this replica's state.
    if refusal == Some(AccessDenied::UnknownToken)
        && let Some(replica) = node.replica()
        && replica.log.linearize_read(ReadIndexPolicy::Lease).await.is_ok()
    {
        (call, refusal) = node.admit(&peer, &request);
    }
    if let Some(refusal) = refusal {
        node.record(&call, &refusal);
        let mut response = refusal.to_http(&peer);
        // The dashboard has its own form, so the browser must not ask for a password.
        if request.headers().contains_key("x-requested-with") {
            response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        return response;
    }
    request.extensions_mut().insert(call);
    let Ok(response) = router.oneshot(request).await;
    response.map(Body::new)
}

impl Node {
    fn admit(&self, peer: &Arc<Peer>, request: &Request<Body>) -> (CallerContext, Option<AccessDenied>) {
        let from_coordinator = matches!(peer.member, Some(Ok(Member { role: MemberRole::Coordinator, .. })));
        let forwarded_for = request.headers().get(FORWARDED_FOR).filter(|_| from_coordinator);
        let forwarded_for = forwarded_for.and_then(|address| address.to_str().ok()).map(str::to_owned);
        let vouched = forwarded_for.is_some().then(|| MetadataMap::from_headers(request.headers().clone()));
        let bytes = |name: &str| vouched.as_ref()?.get_bin(name)?.to_bytes().ok();
        let key = match vouched {
            Some(_) => bytes(FORWARDED_KEY).and_then(|key| PublicKey::forwarded(&key)),
            None => peer.key.clone(),
        };
        let (caller, refusal) = match self.keys().guard.admit(peer, request.uri().path(), request.headers(), self) {
            // A forwarded call never has the forwarder's rights. A user's token comes along, and is checked again.
            Ok(Caller::Member(_)) if forwarded_for.is_some() => {
                let member = bytes(FORWARDED_MEMBER).map(|name| String::from_utf8_lossy(&name).into_owned());
                self.admit_forwarded(request, member, key.as_ref())
            }
            Ok(caller) => (caller, None),
            Err(refusal) => (refusal.caller().clone(), Some(refusal)),
        };
        let mut authorization = request.headers().get(AUTHORIZATION).cloned();
        authorization.iter_mut().for_each(|token| token.set_sensitive(true));
        (
            CallerContext {
                caller,
                peer: Arc::clone(peer),
                key,
                forwarded_for,
                uri: request.uri().clone(),
                authorization,
            },
            refusal,
        )
    }

    /// Judges the caller without a token for whom a coordinator vouches. `member` is a task manager's name.
    fn admit_forwarded(
        &self,
        request: &Request<Body>,
        member: Option<String>,
        key: Option<&PublicKey>,
    ) -> (Caller, Option<AccessDenied>) {
        let member = member.filter(|_| key.is_some_and(|key| !self.is_revoked(&key.digest())));
        let caller = match (member, request.headers().get(FORWARDED_CALLER)) {
            (Some(name), _) => Caller::Member(Member { role: MemberRole::TaskManager, name }),
            (None, Some(name)) if name == LOCAL => Caller::Local,
            (None, Some(name)) if name == ANONYMOUS && self.keys().guard.is_open() => Caller::Anonymous,
            (None, _) => Caller::Stranger,
        };
        let is_admitted = AccessLevel::of(request.uri().path()).admits(&caller);
        (caller, (!is_admitted).then_some(AccessDenied::NoProof))
    }

    /// Checks a stream's user again, whose token may have been removed, replaced or outlived.
    pub(crate) fn admit_again(&self, call: &CallerContext) -> Result<(), Status> {
        let (Caller::User { .. }, Some(token)) = (&call.caller, &call.authorization) else { return Ok(()) };
        let headers = HeaderMap::from_iter([(AUTHORIZATION, token.clone())]);
        self.keys().guard.admit(&call.peer, call.uri.path(), &headers, self).map(drop).map_err(Status::from)
    }

    /// Returns the leader's address if the caller could not follow a redirect: it says so, or it is the own
    /// user and the leader is on another machine.
    fn forwarding_address(&self, call: &CallerContext, headers: &HeaderMap) -> Option<String> {
        let is_coordinator = matches!(call.caller, Caller::Member(Member { role: MemberRole::Coordinator, .. }));
        let by_agent =
            headers.get(USER_AGENT).is_some_and(|agent| agent.as_bytes().starts_with(FORWARDING_AGENT.as_bytes()));
        let asked = !is_coordinator && (by_agent || headers.contains_key(FORWARD_HEADER));
        let is_unasked =
            call.caller == Caller::Local && call.uri.path() != CLUSTER_STATUS && self.keys().guard.tls().is_some();
        if !(asked || is_unasked) || call.forwarded_for.is_some() || headers.contains_key(STAY_HEADER) {
            return None;
        }
        let access = AccessLevel::of(call.uri.path());
        let is_for_task_managers = access == AccessLevel::TaskManager || call.uri.path() == ENROLL;
        let stays = if is_for_task_managers {
            !by_agent
        } else {
            matches!(access, AccessLevel::Open | AccessLevel::Coordinator)
        };
        if stays {
            return None;
        }
        let replica = self.replica()?;
        let Leadership::Follower { leader: Some(leader) } = *replica.log.leadership().borrow() else { return None };
        let leader = replica.log.members().remove(&leader)?.client_address;
        let hosts = [&leader, &self.own().client_address].map(|address| address.rsplit_once(':').map(|(host, _)| host));
        (asked || hosts[0] != hosts[1]).then_some(leader)
    }

    /// Refuses an admitted call for a reason that only its handler knows.
    pub(crate) fn forbid(&self, call: &CallerContext, reason: impl Into<Refusal>) -> Status {
        let refusal = AccessDenied::Forbidden { caller: call.caller.clone(), reason: reason.into() };
        self.record(call, &refusal);
        refusal.into()
    }

    fn record(&self, call: &CallerContext, refusal: &AccessDenied) {
        if self.keys().guard.count_refusal() {
            let text = refusal.to_string();
            let without_advice = text.rsplit_once("; ").map_or(text.as_str(), |(reason, _)| reason);
            self.audit().refused(
                self.clock().wall(),
                &call.origin(),
                call.uri.path(),
                &self.own().name,
                without_advice,
            );
        }
    }
}
