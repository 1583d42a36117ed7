//! A Redis sink for Tidemill. The manual is `docs/connectors/redis.md`.

#![deny(missing_docs, clippy::missing_errors_doc)]

use std::sync::Arc;
use std::time::Duration;

use redis::aio::{ConnectionLike, MultiplexedConnection};
use redis::{AsyncConnectionConfig, Client, ErrorKind, IntoConnectionInfo, Pipeline, Value};
use tidemill::{Answer, BatchSink, Data, Encode, UserError, permanent};

type Password = Arc<dyn Fn() -> Result<String, UserError> + Send + Sync>;
type Choose<T, R> = Arc<dyn Fn(&T) -> R + Send + Sync>;

/// Sets a field and the key's expiry. A script stops at a refusal, so a key of another type does not expire.
const SET_EXPIRING: &str = "local set = redis.pcall('HSET', KEYS[1], ARGV[1], ARGV[2])
    if type(set) == 'table' then return set end
    return redis.call('PEXPIRE', KEYS[1], ARGV[3])";

/// Stores each record under a key. Pass it to `sink_in_batches`.
#[derive(Clone)]
#[must_use]
pub struct RedisSink<T, E> {
    url: String,
    password: Option<Password>,
    format: E,
    key: Choose<T, String>,
    /// `None`: keys hold strings, not hashes.
    field: Option<Choose<T, String>>,
    deletes: Choose<T, bool>,
    /// `None`: keys do not expire.
    expiry_ms: Option<u64>,
    /// `None` before a lane's first request.
    connection: Option<MultiplexedConnection>,
}

/// An encoded record.
pub struct Item {
    key: String,
    field: Option<String>,
    /// `None` deletes.
    value: Option<Vec<u8>>,
}

impl<T: Data, E: Encode<T>> RedisSink<T, E> {
    /// Writes with `SET` to the server at `redis://user@host:port/database`, or `rediss://` for TLS.
    pub fn new(url: impl Into<String>, key: impl Fn(&T) -> String + Send + Sync + 'static, format: E) -> Self {
        let (url, key, deletes) = (url.into(), Arc::new(key), Arc::new(|_: &T| false));
        Self { url, password: None, format, key, field: None, deletes, expiry_ms: None, connection: None }
    }

    /// Writes with `HSET` to this field of the key's hash.
    pub fn field(self, field: impl Fn(&T) -> String + Send + Sync + 'static) -> Self {
        Self { field: Some(Arc::new(field)), ..self }
    }

    /// Lets the chosen records delete their key or field.
    pub fn delete_if(self, deletes: impl Fn(&T) -> bool + Send + Sync + 'static) -> Self {
        Self { deletes: Arc::new(deletes), ..self }
    }

    /// Lets a key expire this long after its last write.
    pub fn expire_after(self, time: Duration) -> Self {
        Self { expiry_ms: Some(u64::try_from(time.as_millis()).unwrap_or(u64::MAX).clamp(1, 1 << 60)), ..self }
    }

    /// Asks for the password whenever a task connects.
    pub fn password_with(self, password: impl Fn() -> Result<String, UserError> + Send + Sync + 'static) -> Self {
        Self { password: Some(Arc::new(password)), ..self }
    }

    async fn connect(&self) -> Result<MultiplexedConnection, UserError> {
        let invalid = |error| permanent(format!("{error}; write the URL as redis://host:port"));
        let mut info = self.url.as_str().into_connection_info().map_err(invalid)?;
        if let Some(password) = &self.password {
            let settings = info.redis_settings().clone().set_password(password()?);
            info = info.set_redis_settings(settings);
        }
        // Fails only if the program has chosen a provider already.
        #[allow(deprecated, reason = "ring exchanges no post-quantum keys, but its rival needs cmake")]
        let _ = rustls::crypto::ring::default_provider().install_default();
        // The batch's timeout applies instead.
        let config = AsyncConnectionConfig::new().set_connection_timeout(None).set_response_timeout(None);
        let action = format!("connect to Redis at {}", info.addr());
        match Client::open(info)?.get_multiplexed_async_connection_with_config(&config).await {
            Err(error) if error.kind() == ErrorKind::AuthenticationFailed => {
                Err(permanent(format!("cannot {action}: {error}; check the user and the password")))
            }
            connected => Ok(connected.map_err(|error| format!("cannot {action}: {error}"))?),
        }
    }

    fn add(&self, pipeline: &mut Pipeline, Item { key, field, value }: &Item) {
        match (field, value, self.expiry_ms) {
            (None, None, _) => pipeline.del(key),
            (None, Some(value), None) => pipeline.set(key, value),
            (None, Some(value), Some(time)) => pipeline.pset_ex(key, value, time),
            (Some(field), None, _) => pipeline.hdel(key, field),
            (Some(field), Some(value), None) => pipeline.hset(key, field, value),
            (Some(field), Some(value), Some(time)) => {
                pipeline.cmd("EVAL").arg(SET_EXPIRING).arg(1).arg(key).arg(field).arg(value).arg(time)
            }
        };
    }
}

impl<T: Data, E: Encode<T>> BatchSink<T> for RedisSink<T, E> {
    type Item = Item;

    fn item(&mut self, record: T, _time: i64) -> Result<Item, UserError> {
        let mut value = None;
        if !(self.deletes)(&record) {
            self.format.encode(&record, value.insert(Vec::new()))?;
        }
        Ok(Item { key: (self.key)(&record), field: self.field.as_ref().map(|field| field(&record)), value })
    }

    fn key(item: &Item) -> Option<&[u8]> {
        Some(item.key.as_bytes())
    }

    fn size(item: &Item) -> usize {
        item.key.len() + item.field.as_ref().map_or(0, String::len) + item.value.as_ref().map_or(0, Vec::len)
    }

    async fn send(&mut self, batch: &[Item]) -> Result<Vec<Answer>, UserError> {
        let mut pipeline = Pipeline::new();
        batch.iter().for_each(|item| self.add(&mut pipeline, item));
        let connection = match self.connection.take() {
            Some(connection) => connection,
            None => self.connect().await?,
        };
        let replies = self.connection.insert(connection).req_packed_commands(&pipeline, 0, pipeline.len()).await;
        let answer = |(item, reply): (&Item, Value)| {
            let Value::ServerError(error) = reply else { return Ok(Answer::Done) };
            let reason = format!(
                "cannot write Redis key {:?}: {} {}",
                item.key,
                error.code(),
                error.details().unwrap_or_default()
            );
            match error.code() {
                "WRONGTYPE" => Ok(Answer::Refused(reason)),
                "NOAUTH" | "NOPERM" => Err(permanent(format!("{reason}; check the user and the password"))),
                "MOVED" | "ASK" => Err(permanent(format!("{reason}; Redis Cluster is supported only through a proxy"))),
                // Connect anew: the name may lead to another primary by now.
                _ => Err(reason.into()),
            }
        };
        batch.iter().zip(replies.map_err(|error| format!("cannot write to Redis: {error}"))?).map(answer).collect()
    }
}

#[cfg(doctest)]
#[doc = include_str!("../../../docs/connectors/redis.md")]
struct ManualDocTests;
