//! How to reach a database: address, password and TLS.

use std::error::Error;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use postgres::{Client, Config};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, RootCertStore};
use tidemill::{UserError, permanent};
use tokio_postgres_rustls::MakeRustlsConnect;

pub(crate) const CONNECT_TIME: Duration = Duration::from_secs(30);

type Password = Arc<dyn Fn() -> Result<String, UserError> + Send + Sync>;

/// How to reach a database. A connection string converts into it.
#[derive(Clone)]
#[must_use]
pub struct Database {
    address: String,
    /// `None`: the address has the password, or the server wants none.
    password: Option<Password>,
    /// `None`: the system's certificates.
    roots: Option<PathBuf>,
}

impl Database {
    /// Takes a connection string, such as `postgresql://user@host/name` or `host=db user=tide sslmode=require`.
    pub fn new(address: impl Into<String>) -> Self {
        Self { address: address.into(), password: None, roots: None }
    }

    /// Reads the password from a file on each task manager, without its final line break.
    pub fn password_from_file(self, path: impl Into<PathBuf>) -> Self {
        let path = path.into();
        self.password_with(move || match std::fs::read_to_string(&path) {
            Ok(text) => Ok(text.trim_end_matches(['\r', '\n']).to_owned()),
            Err(error) => {
                Err(format!("read password in {}: {error}; put the file on every task manager", path.display()).into())
            }
        })
    }

    /// Asks for the password whenever a task connects.
    pub fn password_with(self, password: impl Fn() -> Result<String, UserError> + Send + Sync + 'static) -> Self {
        Self { password: Some(Arc::new(password)), ..self }
    }

    /// Trusts the certificates in this PEM file on each task manager, instead of the system's certificates.
    pub fn root_certificate(self, path: impl Into<PathBuf>) -> Self {
        Self { roots: Some(path.into()), ..self }
    }

    pub(crate) fn config(&self) -> Result<Config, UserError> {
        let invalid = |error| permanent(format!("{}; write it as postgresql://user@host:port/name", causes(&error)));
        let mut config: Config = self.address.parse().map_err(invalid)?;
        if let Some(password) = &self.password {
            config.password(password()?);
        }
        config.connect_timeout(config.get_connect_timeout().copied().unwrap_or(CONNECT_TIME));
        config.keepalives_idle(config.get_keepalives_idle().min(CONNECT_TIME));
        if config.get_application_name().is_none() {
            config.application_name("tidemill");
        }
        Ok(config)
    }

    pub(crate) fn tls(&self) -> Result<ClientConfig, UserError> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(match &self.roots {
            Some(path) => CertificateDer::pem_file_iter(path).and_then(Iterator::collect).map_err(|error| {
                format!("read certificates in {}: {error}; put a PEM file on every task manager", path.display())
            })?,
            None => rustls_native_certs::load_native_certs().certs,
        });
        #[allow(deprecated, reason = "ring exchanges no post-quantum keys, but its rival needs cmake")]
        let builder = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()));
        Ok(builder.with_safe_default_protocol_versions()?.with_root_certificates(roots).with_no_client_auth())
    }

    pub(crate) fn connect(&self) -> Result<Client, UserError> {
        let config = self.config()?;
        config.connect(MakeRustlsConnect::new(self.tls()?)).map_err(|error| {
            let (hosts, ports, reason) = (config.get_hosts(), config.get_ports(), causes(&error));
            let advice = if reason.contains("certificate") {
                "name the issuer with Database::root_certificate, or set sslmode=disable"
            } else {
                "check the server, the connection string and the password"
            };
            format!("connect to PostgreSQL at {hosts:?}, port {ports:?}: {reason}; {advice}").into()
        })
    }
}

impl<S: AsRef<str>> From<S> for Database {
    fn from(address: S) -> Self {
        Self::new(address.as_ref())
    }
}

/// Joins an error with its causes. The client's own text is only "db error".
pub(crate) fn causes(error: &postgres::Error) -> String {
    let first: &dyn Error = error.as_db_error().map_or(error, |error| error as &dyn Error);
    let all = std::iter::successors(Some(first), |&error| error.source());
    all.map(|error| error.to_string().replace('\n', " ")).collect::<Vec<_>>().join(": ")
}

/// Gives an error of the client its action and its causes. Other errors are complete already.
pub(crate) fn explain(action: &str, error: UserError) -> UserError {
    match error.downcast_ref() {
        Some(error) => format!("{action}: {}", causes(error)).into(),
        None => error,
    }
}
