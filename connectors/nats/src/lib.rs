//! A NATS JetStream sink for Tidemill. The manual is `docs/connectors/nats.md`.

#![deny(missing_docs)]

use std::error::Error;
use std::sync::Arc;

pub use async_nats::ConnectOptions;
use async_nats::header::{HeaderValue, NATS_MESSAGE_ID};
use async_nats::jetstream::context::{PublishError, PublishErrorKind};
use async_nats::jetstream::{self, Context, ErrorCode};
use async_nats::{ConnectErrorKind, HeaderMap};
use bytes::Bytes;
use tidemill::{Answer, BatchSink, Data, Encode, UserError, permanent};

type Options = Arc<dyn Fn() -> Result<ConnectOptions, UserError> + Send + Sync>;
type Choose<T> = Arc<dyn Fn(&T) -> String + Send + Sync>;

/// Most messages that await their acknowledgement. The client blocks at 5,000.
const UNACKNOWLEDGED_MAX: usize = 1000;

/// Publishes each record to a subject of an existing stream. Pass it to `sink_in_batches`.
#[derive(Clone)]
#[must_use]
pub struct NatsSink<T, E> {
    servers: String,
    options: Options,
    format: E,
    subject: Choose<T>,
    id: Choose<T>,
    /// `None` before a lane's first request.
    context: Option<Context>,
}

/// An encoded record.
pub struct Item {
    subject: String,
    id: HeaderValue,
    payload: Bytes,
}

impl<T: Data, E: Encode<T>> NatsSink<T, E> {
    /// Publishes to the servers at `nats://host:port,nats://host:port`, or `tls://` for TLS.
    pub fn new(servers: impl Into<String>, subject: impl Fn(&T) -> String + Send + Sync + 'static, format: E) -> Self {
        Self {
            servers: servers.into(),
            options: Arc::new(|| Ok(ConnectOptions::new())),
            format,
            subject: Arc::new(subject),
            id: Arc::new(|_| uuid::Uuid::new_v4().to_string()),
            context: None,
        }
    }

    /// Derives `Nats-Msg-Id` from the record, so the stream also discards what a restarted job repeats.
    pub fn message_id(self, id: impl Fn(&T) -> String + Send + Sync + 'static) -> Self {
        Self { id: Arc::new(id), ..self }
    }

    /// Asks for credentials and certificates whenever a task connects.
    pub fn connect_with(self, options: impl Fn() -> Result<ConnectOptions, UserError> + Send + Sync + 'static) -> Self {
        Self { options: Arc::new(options), ..self }
    }

    async fn connect(&self) -> Result<Context, UserError> {
        let (options, servers) = ((self.options)()?, self.servers.split(',').collect::<Vec<_>>());
        let hosts: Vec<_> = servers.iter().filter_map(|server| server.rsplit('@').next()).collect();
        options.connect(&servers).await.map(jetstream::new).map_err(|error| {
            let reason = format!("connect to NATS at {}: {error}", hosts.join(","));
            if [ConnectErrorKind::ServerParse, ConnectErrorKind::AuthorizationViolation].contains(&error.kind()) {
                return permanent(format!("{reason}; check the URL and NatsSink::connect_with"));
            }
            reason.into()
        })
    }
}

/// Refuses an item that is too large. Any other error fails the request.
fn refusal(item: &Item, error: &PublishError) -> Result<Answer, UserError> {
    let reason = format!("publish to NATS subject {:?}: {error}", item.subject);
    let code = error.source().and_then(|cause| cause.downcast_ref()).map(jetstream::Error::error_code);
    if error.kind() == PublishErrorKind::MaxPayloadExceeded || code == Some(ErrorCode::STREAM_MESSAGE_EXCEEDS_MAXIMUM) {
        return Ok(Answer::Refused(reason));
    }
    Err(reason.into())
}

impl<T: Data, E: Encode<T>> BatchSink<T> for NatsSink<T, E> {
    type Item = Item;

    fn item(&mut self, record: T, _time: i64) -> Result<Item, UserError> {
        let (subject, id, mut payload) = ((self.subject)(&record), (self.id)(&record), Vec::new());
        if subject.contains(char::is_whitespace) || subject.split('.').any(|word| ["", "*", ">"].contains(&word)) {
            return Err(permanent(format!("{subject:?} is no NATS subject; join words with dots, without wildcards")));
        }
        let id = id.parse().map_err(|_| permanent(format!("message id {id:?} is invalid; leave line breaks out")))?;
        self.format.encode(&record, &mut payload)?;
        Ok(Item { subject, id, payload: payload.into() })
    }

    fn key(item: &Item) -> Option<&[u8]> {
        Some(item.subject.as_bytes())
    }

    fn size(item: &Item) -> usize {
        item.subject.len() + item.payload.len()
    }

    async fn send(&mut self, batch: &[Item]) -> Result<Vec<Answer>, UserError> {
        let context = match self.context.take() {
            Some(context) => context,
            None => self.connect().await?,
        };
        let (context, mut answers) = (self.context.insert(context), Vec::new());
        for items in batch.chunks(UNACKNOWLEDGED_MAX) {
            let mut published = Vec::new();
            for item in items {
                let headers = HeaderMap::from_iter([(NATS_MESSAGE_ID, item.id.clone())]);
                published.push(context.publish_with_headers(item.subject.clone(), headers, item.payload.clone()).await);
            }
            for (item, published) in items.iter().zip(published) {
                let acknowledged = async { published?.await }.await;
                answers.push(acknowledged.map_or_else(|error| refusal(item, &error), |_| Ok(Answer::Done))?);
            }
        }
        Ok(answers)
    }
}

/// Doc tests for the manual.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/connectors/nats.md")]
struct Manual;
