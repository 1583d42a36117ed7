//! Client setup for S3 and S3-compatible stores.
//!
//! Endpoint and credentials come from the AWS environment variables (`AWS_ENDPOINT_URL`, `AWS_REGION`,
//! `AWS_ACCESS_KEY_ID`, ...). Job settings are replicated, so they must not contain secrets.

use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use object_store::client::SpawnedReqwestConnector;
use object_store::{BackoffConfig, ClientConfigKey, ClientOptions, ObjectStore, RetryConfig};
use tokio::runtime::{Builder, Runtime};

use super::RetryBudget;

const CONNECT_LIMIT: Duration = Duration::from_secs(5);

/// Timeout of one request, including its body.
const REQUEST_LIMIT: Duration = Duration::from_secs(60);

/// Initial and maximum retry delay after a transient error, including throttling (503 `SlowDown`, 429).
const BACKOFF: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(5));

/// Credential and certificate variables that the AWS tools read but this client ignores.
const UNUSED: [&str; 4] = ["AWS_PROFILE", "AWS_SHARED_CREDENTIALS_FILE", "AWS_CONFIG_FILE", "AWS_CA_BUNDLE"];

/// Returns a hint that names the ignored variables that are set, or `None` if none is set.
pub(super) fn unused_settings(is_set: impl Fn(&str) -> bool) -> Option<String> {
    let set: Vec<&str> = UNUSED.into_iter().filter(|name| is_set(name)).collect();
    let names = set.join(", ");
    (!set.is_empty())
        .then(|| format!("ignoring {names}; credentials come from AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"))
}

/// Runtime for all bucket I/O, so that connections outlive the callers' runtimes.
static TRANSFERS: OnceLock<Runtime> = OnceLock::new();

/// Chooses the cryptography of this process's HTTP clients, which need it even for plain connections.
pub fn install_tls_provider() {
    // Fails only if a provider is already installed.
    #[allow(
        deprecated,
        reason = "newer releases of rustls warn that ring exchanges no post-quantum keys; its rival needs cmake"
    )]
    let _ = rustls::crypto::ring::default_provider().install_default();
}

fn transfers() -> io::Result<&'static Runtime> {
    if let Some(runtime) = TRANSFERS.get() {
        return Ok(runtime);
    }
    install_tls_provider();
    let runtime = Builder::new_multi_thread().worker_threads(1).thread_name("transfers").enable_all().build()?;
    Ok(retain_first(runtime))
}

/// Several threads may each have built a runtime. Dropping a surplus one would panic in an asynchronous caller.
fn retain_first(runtime: Runtime) -> &'static Runtime {
    if let Err(surplus) = TRANSFERS.set(runtime) {
        surplus.shutdown_background();
    }
    TRANSFERS.wait()
}

/// Creates the client for a bucket.
pub(super) fn open(bucket: &str, retries: RetryBudget) -> Result<Arc<dyn ObjectStore>, String> {
    open_as(std::env::vars(), bucket, retries)
}

/// Creates the client for a bucket as checkpoints use it. `options` override the environment's `AWS_*` variables.
pub fn open_bucket(bucket: &str, options: &[(String, String)]) -> Result<Arc<dyn ObjectStore>, String> {
    let is_known = |name: &str| name.to_ascii_lowercase().parse::<AmazonS3ConfigKey>().is_ok();
    if let Some((name, _)) = options.iter().find(|(name, _)| !is_known(name)) {
        return Err(format!("{name} is not an S3 setting"));
    }
    let variables = std::env::vars().filter(|(name, value)| name.starts_with("AWS_") && !value.is_empty());
    build(variables.chain(options.iter().cloned()), bucket, RetryBudget::Long)
}

/// Creates the client from the given environment variables.
fn open_as(
    environment: impl Iterator<Item = (String, String)>,
    bucket: &str,
    retries: RetryBudget,
) -> Result<Arc<dyn ObjectStore>, String> {
    build(environment.filter(|(name, value)| name.starts_with("AWS_") && !value.is_empty()), bucket, retries)
}

fn build(
    settings: impl Iterator<Item = (String, String)>,
    bucket: &str,
    retries: RetryBudget,
) -> Result<Arc<dyn ObjectStore>, String> {
    let runtime = transfers().map_err(|error| error.to_string())?;
    let (tries, retry_timeout) = match retries {
        RetryBudget::Long => (6, Duration::from_secs(20)),
        RetryBudget::Short => (2, Duration::from_secs(3)),
    };
    let options =
        ClientOptions::new().with_connect_timeout(CONNECT_LIMIT).with_timeout(REQUEST_LIMIT).with_allow_http(true);
    // Applies the defaults first, so the environment can override the limits or add a proxy.
    let mut builder = AmazonS3Builder::new().with_client_options(options);
    for (name, value) in settings {
        // Skips variables that only the AWS tools understand.
        if let Ok(key) = name.to_ascii_lowercase().parse() {
            builder = builder.with_config(key, value);
        }
    }
    let builder = builder
        .with_bucket_name(bucket)
        .with_checksum_algorithm(Checksum::SHA256)
        .with_retry(RetryConfig {
            backoff: BackoffConfig { init_backoff: BACKOFF.0, max_backoff: BACKOFF.1, base: 2.0 },
            max_retries: tries,
            retry_timeout,
        })
        .with_http_connector(SpawnedReqwestConnector::new(runtime.handle().clone()));
    let store = match builder.clone().build() {
        Err(_) if lacks_ca_certificates() => without_https(builder)?.build(),
        built => built,
    };
    Ok(Arc::new(store.map_err(|error| error.to_string())?))
}

/// Tells whether this machine has no CA certificates. The HTTP client demands some even for plain connections.
pub fn lacks_ca_certificates() -> bool {
    rustls_native_certs::load_native_certs().certs.is_empty()
}

/// Lets a client for a plain endpoint do without CA certificates.
fn without_https(builder: AmazonS3Builder) -> Result<AmazonS3Builder, String> {
    let for_s3 = builder.get_config_value(&AmazonS3ConfigKey::S3Endpoint);
    let endpoint = for_s3.or_else(|| builder.get_config_value(&AmazonS3ConfigKey::Endpoint));
    if !endpoint.is_some_and(|endpoint| endpoint.to_ascii_lowercase().starts_with("http://")) {
        return Err("HTTPS needs CA certificates, and this machine has none; \
            install the package ca-certificates, or set SSL_CERT_FILE"
            .to_owned());
    }
    Ok(builder.with_config(AmazonS3ConfigKey::Client(ClientConfigKey::NoSystemCertificates), "true"))
}

/// Spawns a detached task on the transfer runtime.
pub(super) fn in_background(future: impl Future<Output = ()> + Send + 'static) {
    if let Ok(runtime) = transfers() {
        drop(runtime.spawn(future));
    }
}

#[cfg(test)]
#[cfg(feature = "s3-tests")]
mod tests;
