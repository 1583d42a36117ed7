//! A schema registry with Confluent's API. A message begins with a zero byte and its schema's id.

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::{Arc, Mutex, PoisonError};

use reqwest::blocking::Client;
use reqwest::{StatusCode, Url};
use serde_json::{Value, json};
use tidemill::{DecodeError, Encode, UserError, permanent};

type Password = Arc<dyn Fn() -> Result<String, UserError> + Send + Sync>;

/// The API's error codes for an unknown subject and an unknown schema.
const UNKNOWN: [u64; 2] = [40401, 40403];

/// The address of a schema registry. It creates the formats that use it.
#[derive(Clone)]
#[must_use]
pub struct Registry {
    url: String,
    login: Option<(String, Password)>,
    registers: bool,
    /// Schemas by id, shared so that a process asks once and not once per partition.
    schemas: Arc<Mutex<BTreeMap<u32, String>>>,
}

impl Registry {
    /// Takes the URL below which `/subjects` and `/schemas` lie.
    pub fn new(url: impl Into<String>) -> Self {
        Self { url: url.into(), login: None, registers: false, schemas: Arc::default() }
    }

    /// Logs in with a password that a task asks for before each request.
    pub fn basic_auth(
        self,
        user: &str,
        password: impl Fn() -> Result<String, UserError> + Send + Sync + 'static,
    ) -> Self {
        Self { login: Some((user.to_owned(), Arc::new(password))), ..self }
    }

    /// Lets writers register their schema. By default, the subject must have it already.
    pub fn auto_register(self) -> Self {
        Self { registers: true, ..self }
    }

    /// Sends a GET request, or a POST request with a body. Returns `None` if the subject or schema is unknown.
    fn ask(&self, path: &[&str], body: Option<&Value>) -> Result<Option<Value>, UserError> {
        let invalid = || permanent("the schema registry's URL is invalid; write it as http://host:port");
        let mut url = Url::parse(&self.url).map_err(|_| invalid())?;
        url.path_segments_mut().map_err(|()| invalid())?.pop_if_empty().extend(path);
        let action = format!("ask the schema registry at {}{}", url.origin().ascii_serialization(), url.path());
        let failed = |error: reqwest::Error| {
            let cause = std::iter::successors(error.source(), |&cause| cause.source()).last().unwrap_or(&error);
            format!("{action}: {cause}; check the registry and its URL")
        };
        // Fails only if the program has chosen a provider already.
        #[allow(deprecated, reason = "ring exchanges no post-quantum keys, but its rival needs cmake")]
        let _ = rustls::crypto::ring::default_provider().install_default();
        let client = Client::builder().build().map_err(failed)?;
        let mut request = match body {
            Some(body) => {
                client.post(url).header("Content-Type", "application/vnd.schemaregistry.v1+json").body(body.to_string())
            }
            None => client.get(url),
        };
        if let Some((user, password)) = &self.login {
            request = request.basic_auth(user, Some(password()?));
        }
        let response = request.send().map_err(failed)?;
        let (status, text) = (response.status(), response.text().map_err(failed)?);
        let answer: Value = serde_json::from_str(&text).unwrap_or_default();
        match status {
            StatusCode::OK if answer.is_object() => Ok(Some(answer)),
            StatusCode::NOT_FOUND if UNKNOWN.iter().any(|code| answer["error_code"] == *code) => Ok(None),
            StatusCode::CONFLICT | StatusCode::UNPROCESSABLE_ENTITY => {
                Err(permanent(format!("{action}: {text:.500}; make the schema valid and compatible with the subject")))
            }
            _ => Err(format!("{action}: {status} {text:.200}; check the URL and the login").into()),
        }
    }

    pub(crate) fn schema(&self, id: u32) -> Result<String, DecodeError> {
        let mut schemas = self.schemas.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(schema) = schemas.get(&id) {
            return Ok(schema.clone());
        }
        let answer = self.ask(&["schemas", "ids", &id.to_string()], None).map_err(DecodeError::Failed)?;
        let answer = answer.ok_or_else(|| DecodeError::Malformed(format!("the registry has no schema {id}")))?;
        Ok(schemas.entry(id).or_insert_with(|| answer["schema"].as_str().unwrap_or_default().to_owned()).clone())
    }

    /// Creates a writer that puts `path` between the schema's id and each message.
    pub(crate) fn writer<E>(
        &self,
        subject: &str,
        (kind, schema): (&str, &str),
        path: &'static [u8],
        format: E,
    ) -> SubjectWriter<E> {
        let schema = json!({ "schemaType": kind, "schema": schema });
        SubjectWriter { registry: self.clone(), subject: subject.to_owned(), schema, id: None, path, format }
    }
}

/// Splits a message into its schema's id and the rest.
pub(crate) fn unframe(bytes: &[u8]) -> Result<(u32, &[u8]), DecodeError> {
    match bytes.split_first_chunk::<5>() {
        Some(([0, id @ ..], rest)) if id[0] < 0x80 => Ok((u32::from_be_bytes(*id), rest)),
        _ => Err(DecodeError::Malformed("the message does not begin with a schema registry's id".to_owned())),
    }
}

/// Writes messages behind the id that a registry's subject has for their schema.
#[derive(Clone)]
pub struct SubjectWriter<E> {
    registry: Registry,
    subject: String,
    schema: Value,
    /// `None` before the first record.
    id: Option<u32>,
    path: &'static [u8],
    format: E,
}

impl<E> SubjectWriter<E> {
    #[cold]
    fn find_id(&self) -> Result<u32, UserError> {
        let Self { registry, subject, schema, .. } = self;
        let look_up = || registry.ask(&["subjects", subject], Some(schema));
        let mut answer = look_up()?;
        if answer.is_none() && registry.registers {
            // Sub-tasks register at the same time, and a registry may refuse all but the first.
            let registered = registry.ask(&["subjects", subject, "versions"], Some(schema));
            answer = registered.or_else(|error| look_up()?.map(Some).ok_or(error))?;
        }
        answer.and_then(|answer| answer["id"].as_u64()?.try_into().ok()).ok_or_else(|| {
            permanent(format!(
                "subject {subject:?} lacks the job's schema; register it, or use Registry::auto_register"
            ))
        })
    }
}

impl<T, E: Encode<T>> Encode<T> for SubjectWriter<E> {
    fn encode(&mut self, record: &T, bytes: &mut Vec<u8>) -> Result<(), UserError> {
        let id = self.id.map_or_else(|| self.find_id(), Ok)?;
        self.id = Some(id);
        bytes.push(0);
        bytes.extend_from_slice(&id.to_be_bytes());
        bytes.extend_from_slice(self.path);
        self.format.encode(record, bytes)
    }
}
