//! An HTTP sink for Tidemill. The manual is `docs/connectors/http.md`.

#![deny(missing_docs)]

use std::error::Error;
use std::sync::Arc;

use reqwest::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use reqwest::{Client, StatusCode, Url};
use tidemill::{Answer, BatchSink, Data, Encode, UserError, permanent};
use uuid::Uuid;

type Value = Arc<dyn Fn() -> Result<String, UserError> + Send + Sync>;
type Key<T> = Arc<dyn Fn(&T) -> String + Send + Sync>;

/// Posts each batch of records to a URL. Pass it to `sink_in_batches`.
#[derive(Clone)]
#[must_use]
pub struct HttpSink<T, E> {
    url: String,
    format: E,
    is_array: bool,
    headers: Vec<(String, Value)>,
    /// `None`: records have no order.
    key: Option<Key<T>>,
    /// `None` before a lane's first request.
    client: Option<Client>,
}

/// An encoded record.
pub struct Item {
    id: Uuid,
    key: Option<String>,
    bytes: Vec<u8>,
}

impl<T: Data, E: Encode<T>> HttpSink<T, E> {
    /// Posts bodies with one record per line, as `application/x-ndjson`.
    pub fn new(url: impl Into<String>, format: E) -> Self {
        Self { url: url.into(), format, is_array: false, headers: Vec::new(), key: None, client: None }
    }

    /// Posts each batch as one JSON array, as `application/json`.
    pub fn json_array(self) -> Self {
        Self { is_array: true, ..self }
    }

    /// Sets a header of every request.
    pub fn header(self, name: &str, value: impl Into<String>) -> Self {
        let value = value.into();
        self.header_with(name, move || Ok(value.clone()))
    }

    /// Sets a header to a value that the task asks for before each request, such as a token.
    pub fn header_with(
        mut self,
        name: &str,
        value: impl Fn() -> Result<String, UserError> + Send + Sync + 'static,
    ) -> Self {
        self.headers.push((name.to_owned(), Arc::new(value)));
        self
    }

    /// Keeps records with the same key in order.
    pub fn ordered_by(self, key: impl Fn(&T) -> String + Send + Sync + 'static) -> Self {
        Self { key: Some(Arc::new(key)), ..self }
    }

    fn headers(&self, items: &[Item]) -> Result<HeaderMap, UserError> {
        let mut headers = HeaderMap::new();
        let kind = if self.is_array { "application/json" } else { "application/x-ndjson" };
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(kind));
        // The same items give the same key.
        let id = Uuid::from_u128(items.iter().fold(0, |all, item| all ^ item.id.as_u128()));
        headers.insert("idempotency-key", id.to_string().try_into()?);
        for (name, value) in &self.headers {
            let (Ok(name), Ok(value)) = (HeaderName::try_from(name), HeaderValue::try_from(value()?.trim())) else {
                return Err(permanent(format!(
                    "header {name:?} is invalid; use printable text, and no space in the name"
                )));
            };
            headers.insert(name, value);
        }
        Ok(headers)
    }

    /// Sends one request, whose answer applies to all its items.
    async fn post(&mut self, items: &[Item]) -> Result<Answer, UserError> {
        let url = Url::parse(&self.url).ok().filter(|url| ["http", "https"].contains(&url.scheme()));
        let url = url.ok_or_else(|| permanent("the sink's URL is invalid; write it as https://host/path"))?;
        // The path and the query may hold a token.
        let action = format!("post to {}", url.origin().ascii_serialization());
        let failed = |error: reqwest::Error| {
            let error = error.without_url();
            format!(
                "{action}: {}",
                std::iter::successors(error.source(), |&cause| cause.source()).last().unwrap_or(&error)
            )
        };
        let records: Vec<&[u8]> = items.iter().map(|item| &item.bytes[..]).collect();
        let body = if self.is_array {
            [b"[", &records.join(&b',')[..], b"]"].concat()
        } else {
            [&records.join(&b'\n')[..], b"\n"].concat()
        };
        let (headers, client) = (self.headers(items)?, self.client.take().map_or_else(connect, Ok).map_err(failed)?);
        let response = self.client.insert(client).post(url).headers(headers).body(body).send().await.map_err(failed)?;
        let (status, text) = (response.status(), response.text().await.unwrap_or_default());
        let reason = format!("{action}: {status} {:.200}", text.trim().escape_debug().to_string());
        match status {
            _ if status.is_success() => Ok(Answer::Done),
            StatusCode::BAD_REQUEST | StatusCode::PAYLOAD_TOO_LARGE | StatusCode::UNPROCESSABLE_ENTITY => {
                Ok(Answer::Refused(format!("{reason}, for the record {:.200}", String::from_utf8_lossy(records[0]))))
            }
            StatusCode::REQUEST_TIMEOUT | StatusCode::CONFLICT | StatusCode::TOO_MANY_REQUESTS => {
                Ok(Answer::Again(reason))
            }
            _ if status.is_server_error() => Ok(Answer::Again(reason)),
            _ => Err(permanent(format!("{reason}; check the URL and the headers"))),
        }
    }
}

fn connect() -> reqwest::Result<Client> {
    // Fails only if the program has chosen a provider already.
    #[allow(deprecated, reason = "ring exchanges no post-quantum keys, but its rival needs cmake")]
    let _ = rustls::crypto::ring::default_provider().install_default();
    // A redirect would turn the request into a GET that succeeds without the records.
    Client::builder().redirect(reqwest::redirect::Policy::none()).build()
}

impl<T: Data, E: Encode<T>> BatchSink<T> for HttpSink<T, E> {
    type Item = Item;

    fn item(&mut self, record: T, _time: i64) -> Result<Item, UserError> {
        let mut bytes = Vec::new();
        self.format.encode(&record, &mut bytes)?;
        Ok(Item { id: Uuid::new_v4(), key: self.key.as_ref().map(|key| key(&record)), bytes })
    }

    fn key(item: &Item) -> Option<&[u8]> {
        item.key.as_deref().map(str::as_bytes)
    }

    fn size(item: &Item) -> usize {
        item.bytes.len() + 1
    }

    async fn send(&mut self, batch: &[Item]) -> Result<Vec<Answer>, UserError> {
        let (mut answers, mut parts) = (Vec::new(), vec![batch]);
        while let Some(part) = parts.pop().filter(|part| !part.is_empty()) {
            match self.post(part).await? {
                // Find the refused records by halving.
                Answer::Refused(_) if part.len() > 1 => parts.extend(part.chunks(part.len().div_ceil(2)).rev()),
                again @ Answer::Again(_) => {
                    answers.resize(batch.len(), again);
                    break;
                }
                answer @ (Answer::Done | Answer::Refused(_)) => answers.resize(answers.len() + part.len(), answer),
            }
        }
        Ok(answers)
    }
}

/// Doc tests for the manual.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/connectors/http.md")]
struct Manual;
