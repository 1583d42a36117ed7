//! A schema registry with Confluent's API. A message begins with a zero byte and its schema's id.

mod writer;

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::fmt;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use reqwest::blocking::Client;
use reqwest::{Certificate, StatusCode, Url};
use serde_json::{Value, json};
use tidemill::{DecodeError, UserError, permanent};

pub use self::writer::SubjectWriter;

type Secret = Arc<dyn Fn() -> Result<String, UserError> + Send + Sync>;

#[derive(Clone)]
enum Login {
    /// `user:password`
    Basic(Secret),
    Bearer(Secret),
}

/// The time limit of a request, with its answer.
const REQUEST_TIME: Duration = Duration::from_secs(30);
/// The API's error codes for an unknown subject, version and schema.
const UNKNOWN: [u64; 3] = [40401, 40402, 40403];

/// How long an id counts as unknown.
const UNKNOWN_TIME: Duration = Duration::from_secs(10);

/// How long a new id is asked for. A replica of the registry may learn of it late.
const LAG_TIME: Duration = Duration::from_secs(5);

/// Registries count their ids up. A larger id is part of a damaged message, and is not waited for.
const AWAITED_ID_MAX: u32 = 1 << 24;

/// Most ids that are remembered as unknown. Damaged messages may have any id.
const UNKNOWN_MAX: usize = 1000;

/// Most levels of references.
const REFERENCE_DEPTH_MAX: usize = 32;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SchemaType {
    Avro,
    Protobuf,
    Json,
}

impl SchemaType {
    fn name(self) -> &'static str {
        match self {
            Self::Avro => "AVRO",
            Self::Protobuf => "PROTOBUF",
            Self::Json => "JSON",
        }
    }
}

pub(crate) struct RegisteredSchema {
    kind: String,
    pub(crate) text: String,
    /// The texts of the Avro schemas that it refers to, each after its own references.
    pub(crate) references: Vec<String>,
}

/// What a process has learnt, shared so that it asks once and not once per partition.
#[derive(Default)]
struct SchemaCache {
    schemas: BTreeMap<u32, Arc<RegisteredSchema>>,
    unknown: BTreeMap<u32, Instant>,
    /// The ids that were waited for. None is waited for twice.
    awaited: BTreeSet<u32>,
}

/// The address of a schema registry. It creates the formats that use it.
#[derive(Clone)]
#[must_use]
pub struct Registry {
    url: String,
    login: Option<Login>,
    roots: Option<PathBuf>,
    registers: bool,
    /// The references of the writers' schemas, as the API has them.
    references: Vec<Value>,
    cache: Arc<Mutex<SchemaCache>>,
    client: Arc<Mutex<Option<Client>>>,
}

impl fmt::Debug for Registry {
    /// Leaves out the URL, which may hold a password.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Registry").finish_non_exhaustive()
    }
}

impl Registry {
    /// Takes the URL below which `/subjects` and `/schemas` lie.
    pub fn new(url: impl Into<String>) -> Self {
        let (cache, client) = (Arc::default(), Arc::default());
        Self { url: url.into(), login: None, roots: None, registers: false, references: Vec::new(), cache, client }
    }

    /// Logs in with a password that a task asks for before each request.
    pub fn basic_auth(
        self,
        user: &str,
        password: impl Fn() -> Result<String, UserError> + Send + Sync + 'static,
    ) -> Self {
        let user = user.to_owned();
        self.user_info(move || Ok(format!("{user}:{}", password()?)))
    }

    /// Does what [`basic_auth`](Self::basic_auth) does, with a text of the form `user:password`.
    pub fn user_info(self, login: impl Fn() -> Result<String, UserError> + Send + Sync + 'static) -> Self {
        Self { login: Some(Login::Basic(Arc::new(login))), ..self }
    }

    /// Logs in with a bearer token that a task asks for before each request.
    pub fn bearer_token(self, token: impl Fn() -> Result<String, UserError> + Send + Sync + 'static) -> Self {
        Self { login: Some(Login::Bearer(Arc::new(token))), ..self }
    }

    /// Trusts the certificates in this PEM file on each task manager, beside the system's certificates.
    pub fn root_certificate(self, path: impl Into<PathBuf>) -> Self {
        Self { roots: Some(path.into()), client: Arc::default(), ..self }
    }

    /// Lets writers register their schema. By default, the subject must have it already.
    pub fn auto_register(self) -> Self {
        Self { registers: true, ..self }
    }

    /// Lets the schemas of the following writers use `name`, which a version of another subject defines.
    pub fn reference(mut self, name: &str, subject: &str, version: u32) -> Self {
        self.references.push(json!({ "name": name, "subject": subject, "version": version }));
        self
    }

    pub(crate) fn has_references(&self) -> bool {
        !self.references.is_empty()
    }

    fn client(&self, url: &Url) -> Result<Client, UserError> {
        let mut shared = self.client.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(client) = &*shared {
            return Ok(client.clone());
        }
        // Fails only if the program has chosen a provider already.
        #[allow(deprecated, reason = "ring exchanges no post-quantum keys, but its rival needs cmake")]
        let _ = rustls::crypto::ring::default_provider().install_default();
        let mut builder = Client::builder().timeout(REQUEST_TIME);
        if let Some(path) = &self.roots {
            let read = || Ok::<_, UserError>(Certificate::from_pem_bundle(&std::fs::read(path)?)?);
            builder = builder.tls_certs_merge(read().map_err(|error| {
                format!("cannot read certificates in {}: {error}; put a PEM file on every task manager", path.display())
            })?);
        } else if rustls_native_certs::load_native_certs().certs.is_empty() {
            if url.scheme() == "https" {
                return Err(format!(
                    "cannot query the schema registry at {}: HTTPS needs CA certificates, and this machine has none; \
                     install the package ca-certificates, or set SSL_CERT_FILE",
                    url.origin().ascii_serialization()
                )
                .into());
            }
            // Otherwise the client demands certificates even for plain connections.
            builder = builder.tls_certs_only([]);
        }
        Ok(shared.insert(builder.build()?).clone())
    }

    /// Sends a GET request, or a POST request with a body. Returns `None` if the subject or schema is unknown.
    fn ask(&self, path: &[&str], query: Option<&str>, body: Option<&Value>) -> Result<Option<Value>, UserError> {
        let invalid = || permanent("the schema registry's URL is invalid; write it as http://host:port");
        let mut url = Url::parse(&self.url).map_err(|_| invalid())?;
        url.path_segments_mut().map_err(|()| invalid())?.pop_if_empty().extend(path);
        url.set_query(query);
        let action =
            format!("cannot query the schema registry at {}{}", url.origin().ascii_serialization(), url.path());
        let failed = |error: reqwest::Error| {
            let cause = std::iter::successors(error.source(), |&cause| cause.source()).last().unwrap_or(&error);
            format!("{action}: {cause}; check the registry and its URL")
        };
        let client = self.client(&url)?;
        let request = match body {
            Some(body) => {
                client.post(url).header("Content-Type", "application/vnd.schemaregistry.v1+json").body(body.to_string())
            }
            None => client.get(url),
        };
        let request = match &self.login {
            Some(Login::Basic(login)) => {
                let login = login()?;
                let (user, password) = login.split_once(':').unwrap_or((&login, ""));
                request.basic_auth(user, Some(password))
            }
            Some(Login::Bearer(token)) => request.bearer_auth(token()?.trim()),
            None => request,
        };
        let response = request.send().map_err(failed)?;
        let (status, text) = (response.status(), response.text().map_err(failed)?);
        let answer: Value = serde_json::from_str(&text).unwrap_or_default();
        match status {
            StatusCode::OK if answer.is_object() => Ok(Some(answer)),
            StatusCode::NOT_FOUND if UNKNOWN.iter().any(|code| answer["error_code"] == *code) => Ok(None),
            StatusCode::CONFLICT | StatusCode::UNPROCESSABLE_ENTITY => Err(permanent(format!(
                "{action}: {text:.500}; the schema must be valid and compatible, and the subject writable"
            ))),
            _ => Err(format!("{action}: {status} {text:.200}; check the URL and the login").into()),
        }
    }

    /// Appends the texts of referenced schemas, each once and after its own references.
    fn resolve(&self, references: &[Value], depth: usize, texts: &mut Vec<String>) -> Result<(), UserError> {
        for reference in references {
            let (subject, version) =
                (reference["subject"].as_str().unwrap_or_default(), reference["version"].to_string());
            let answer = self
                .ask(&["subjects", subject, "versions", &version], Some("deleted=true"), None)?
                .filter(|_| depth < REFERENCE_DEPTH_MAX);
            let answer = answer.ok_or_else(|| {
                permanent(format!(
                    "the schema reference to version {version} of subject {subject:?} is missing or circular"
                ))
            })?;
            let text = answer["schema"].as_str().unwrap_or_default().to_owned();
            if !texts.contains(&text) {
                self.resolve(answer["references"].as_array().map_or(&[], Vec::as_slice), depth + 1, texts)?;
                texts.push(text);
            }
        }
        Ok(())
    }

    /// Returns a schema. A message with an unknown id, or the id of another kind of schema, is malformed.
    pub(crate) fn schema(&self, id: u32, wanted: SchemaType) -> Result<Arc<RegisteredSchema>, DecodeError> {
        let mut cache = self.cache.lock().unwrap_or_else(PoisonError::into_inner);
        cache.unknown.retain(|_, since| since.elapsed() < UNKNOWN_TIME);
        if !cache.schemas.contains_key(&id) && !cache.unknown.contains_key(&id) {
            let (started, mut found) = (Instant::now(), self.fetch(id).map_err(DecodeError::Failed)?);
            let is_awaited =
                id < AWAITED_ID_MAX && cache.awaited.len() < UNKNOWN_MAX && found.is_none() && cache.awaited.insert(id);
            while found.is_none() && is_awaited && started.elapsed() < LAG_TIME {
                std::thread::sleep(LAG_TIME / 20);
                found = self.fetch(id).map_err(DecodeError::Failed)?;
            }
            match found {
                Some(schema) => drop(cache.schemas.insert(id, Arc::new(schema))),
                None if cache.unknown.len() < UNKNOWN_MAX => drop(cache.unknown.insert(id, Instant::now())),
                None => {}
            }
        }
        match cache.schemas.get(&id) {
            Some(schema) if schema.kind == wanted.name() => Ok(Arc::clone(schema)),
            Some(schema) => Err(DecodeError::Malformed(format!(
                "schema {id} is of the kind {}, not {}",
                schema.kind,
                wanted.name()
            ))),
            None => Err(DecodeError::Malformed(format!("the registry has no schema {id}"))),
        }
    }

    fn fetch(&self, id: u32) -> Result<Option<RegisteredSchema>, UserError> {
        let Some(answer) = self.ask(&["schemas", "ids", &id.to_string()], None, None)? else { return Ok(None) };
        let (kind, mut references) =
            (answer["schemaType"].as_str().unwrap_or(SchemaType::Avro.name()).to_owned(), Vec::new());
        if kind == SchemaType::Avro.name() {
            self.resolve(answer["references"].as_array().map_or(&[], Vec::as_slice), 0, &mut references)?;
        }
        Ok(Some(RegisteredSchema { kind, text: answer["schema"].as_str().unwrap_or_default().to_owned(), references }))
    }
}

/// Splits a message into its schema's id and the rest.
pub(crate) fn unframe(bytes: &[u8]) -> Result<(u32, &[u8]), DecodeError> {
    match bytes.split_first_chunk::<5>() {
        Some(([0, id @ ..], rest)) if id[0] < 0x80 => Ok((u32::from_be_bytes(*id), rest)),
        _ => Err(DecodeError::Malformed("the message does not begin with a schema registry's id".to_owned())),
    }
}
