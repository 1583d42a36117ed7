//! Lazy channels to coordinators, and classification of failed calls.

use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tidemill_proto::calls::{FORWARD_HEADER, STAY_HEADER, UPLOAD_KEEP_ALIVE_TIMEOUT};
use tidemill_proto::pb::client_client::ClientClient;
use tidemill_proto::version::AddVersionInterceptor;
use tidemill_proto::{convert, pb};
use tonic::metadata::AsciiMetadataValue;
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Channel, Endpoint};

use super::error::Error;
use super::leader_search::{CallRouting, RetryableFailure};

/// Ping interval and timeout. A half-open connection or paused process is detected within twice this time.
const KEEP_ALIVE: Duration = Duration::from_millis(1500);
/// Bound on the channel cache, because leader hints can keep adding addresses.
const CHANNELS_MAX: usize = 64;
/// Fits the largest response: the details of a job with thousands of subtasks.
const MESSAGE_BYTES_MAX: usize = 64 * 1024 * 1024;

pub(crate) type Transport = InterceptedService<Channel, MetadataInterceptor>;

/// A client of one coordinator. It dereferences to the `Client` service.
pub(crate) struct CoordinatorStub {
    client: ClientClient<Transport>,
    /// For the port's other services.
    #[cfg(feature = "cli")]
    pub(super) transport: Transport,
}

impl Deref for CoordinatorStub {
    type Target = ClientClient<Transport>;

    fn deref(&self) -> &Self::Target {
        &self.client
    }
}

impl DerefMut for CoordinatorStub {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.client
    }
}

/// Adds the protocol version and the token to each call.
#[derive(Debug, Clone, Default)]
pub(crate) struct MetadataInterceptor {
    /// `None` without a token.
    bearer: Option<AsciiMetadataValue>,
    route: CallOptions,
}

impl Interceptor for MetadataInterceptor {
    fn call(&mut self, mut request: tonic::Request<()>) -> Result<tonic::Request<()>, tonic::Status> {
        if let Some(bearer) = &self.bearer {
            request.metadata_mut().insert("authorization", bearer.clone());
        }
        if self.route.stays {
            request.metadata_mut().insert(STAY_HEADER, 1.into());
        } else if self.route.forwarded {
            request.metadata_mut().insert(FORWARD_HEADER, 1.into());
        }
        AddVersionInterceptor.call(request)
    }
}

/// How a call travels.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct CallOptions {
    /// Whether a follower passes the call on to the leader.
    pub(crate) forwarded: bool,
    /// Whether the call gets a connection of its own, which tolerates a slow link.
    pub(crate) upload: bool,
    /// Whether the coordinator must answer from its own state.
    pub(crate) stays: bool,
}

/// Classification of a failed call.
#[derive(Debug)]
pub(crate) enum CallFailureKind {
    /// Try another coordinator.
    Next(RetryableFailure),
    /// Trying another coordinator would not help.
    Final(Error),
}

/// Cache of channels, by address.
#[derive(Debug, Default)]
pub(crate) struct Connections {
    channels: Mutex<BTreeMap<String, Channel>>,
    metadata: MetadataInterceptor,
    /// `None` dials without TLS.
    #[cfg(feature = "tls")]
    guard: Option<tidemill_security::SecurityContext>,
}

impl Connections {
    #[cfg(feature = "tls")]
    pub(crate) fn with_token(token: &tidemill_security::Token) -> Self {
        let mut bearer = AsciiMetadataValue::try_from(token.bearer().as_bytes()).expect("a token is printable ASCII");
        bearer.set_sensitive(true);
        let guard = tidemill_security::SecurityContext::client(tidemill_security::Tls::without_certificate(
            token.trust.clone(),
        ));
        Self {
            channels: Mutex::default(),
            metadata: MetadataInterceptor { bearer: Some(bearer), route: CallOptions::default() },
            guard: Some(guard),
        }
    }

    /// Returns a stub for `address`, which connects on the first call.
    pub(crate) fn stub(&self, address: &str, route: CallOptions) -> Result<CoordinatorStub, RetryableFailure> {
        let mut channels = self.channels.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(channel) = channels.get(address).filter(|_| !route.upload) {
            return Ok(self.stub_over(channel.clone(), route));
        }
        let endpoint = Endpoint::from_shared(format!("http://{address}"))
            .map_err(|_| RetryableFailure::Unreachable("the address is not host:port".to_owned()))?;
        let endpoint = endpoint
            .http2_keep_alive_interval(KEEP_ALIVE)
            .keep_alive_timeout(if route.upload { UPLOAD_KEEP_ALIVE_TIMEOUT } else { KEEP_ALIVE })
            .keep_alive_while_idle(true);
        let channel = self.channel(&endpoint);
        if channels.len() < CHANNELS_MAX && !route.upload {
            channels.insert(address.to_owned(), channel.clone());
        }
        Ok(self.stub_over(channel, route))
    }

    /// Makes the next call connect anew. A channel never recovers if its runtime has ended.
    pub(crate) fn forget(&self, address: &str) {
        self.channels.lock().unwrap_or_else(PoisonError::into_inner).remove(address);
    }

    fn channel(&self, endpoint: &Endpoint) -> Channel {
        #[cfg(feature = "tls")]
        if let Some(guard) = &self.guard {
            return guard.channel(endpoint);
        }
        tidemill_proto::dial::plain_channel(endpoint)
    }

    fn stub_over(&self, channel: Channel, route: CallOptions) -> CoordinatorStub {
        let transport = InterceptedService::new(channel, MetadataInterceptor { route, ..self.metadata.clone() });
        CoordinatorStub {
            #[cfg(feature = "cli")]
            transport: transport.clone(),
            client: ClientClient::new(transport)
                .max_decoding_message_size(MESSAGE_BYTES_MAX)
                .max_encoding_message_size(MESSAGE_BYTES_MAX),
        }
    }
}

/// Classifies a failed call. A status without Tidemill's error detail comes from the transport.
pub(crate) fn judge(audience: CallRouting, coordinator: &str, status: &tonic::Status) -> CallFailureKind {
    let message = status.message().to_owned();
    let Some(detail) = convert::error_detail(status) else {
        return judge_transport(coordinator, status);
    };
    match detail.kind() {
        pb::ErrorKind::User => CallFailureKind::Final(Error::Refused(message)),
        pb::ErrorKind::NotLeader => CallFailureKind::Next(RetryableFailure::NotLeader { leader: detail.leader }),
        // Calls are idempotent, so retrying after an unknown outcome is safe.
        pb::ErrorKind::NoLeader | pb::ErrorKind::UnknownOutcome => {
            CallFailureKind::Next(RetryableFailure::NoLeader(message))
        }
        pb::ErrorKind::NotInitialized => CallFailureKind::Next(RetryableFailure::NotInitialized),
        pb::ErrorKind::NotFound => match audience {
            CallRouting::Leader | CallRouting::Upload | CallRouting::Reader => {
                CallFailureKind::Final(Error::NotFound(message))
            }
            CallRouting::Itself | CallRouting::Anyone => CallFailureKind::Next(RetryableFailure::NotFound(message)),
        },
        pb::ErrorKind::Internal | pb::ErrorKind::Unspecified => match audience {
            CallRouting::Leader | CallRouting::Upload => {
                CallFailureKind::Final(Error::Internal { coordinator: coordinator.to_owned(), message })
            }
            CallRouting::Reader | CallRouting::Anyone | CallRouting::Itself => {
                CallFailureKind::Next(RetryableFailure::Unreachable(message))
            }
        },
    }
}

fn judge_transport(coordinator: &str, status: &tonic::Status) -> CallFailureKind {
    let message = status.message().to_owned();
    match status.code() {
        tonic::Code::InvalidArgument | tonic::Code::OutOfRange | tonic::Code::ResourceExhausted => {
            CallFailureKind::Final(Error::Refused(message))
        }
        tonic::Code::Unimplemented => CallFailureKind::Final(Error::Internal {
            coordinator: coordinator.to_owned(),
            message:
                "the server does not know this call; upgrade the coordinator, or check that the address is its client \
                 port"
                    .to_owned(),
        }),
        tonic::Code::Unauthenticated => CallFailureKind::Next(RetryableFailure::Denied(format!(
            "request to coordinator {coordinator} failed: {message}"
        ))),
        tonic::Code::Ok
        | tonic::Code::Cancelled
        | tonic::Code::Unknown
        | tonic::Code::DeadlineExceeded
        | tonic::Code::NotFound
        | tonic::Code::AlreadyExists
        | tonic::Code::PermissionDenied
        | tonic::Code::FailedPrecondition
        | tonic::Code::Aborted
        | tonic::Code::Internal
        | tonic::Code::Unavailable
        | tonic::Code::DataLoss => CallFailureKind::Next(RetryableFailure::Unreachable(reason(status))),
    }
}

/// Returns the root cause, because "tcp connect error" alone is uninformative.
fn reason(status: &tonic::Status) -> String {
    let mut innermost = status.message().to_owned();
    let mut source = std::error::Error::source(status);
    while let Some(error) = source {
        innermost = error.to_string();
        source = error.source();
    }
    innermost
}
