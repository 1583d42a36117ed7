//! How to reach a database: address, password and TLS.

mod address;
mod tls;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use postgres::error::SqlState;
use postgres::{Client, Config};
use rustls::ClientConfig;
use tidemill::{UserError, permanent};
use tokio_postgres_rustls::MakeRustlsConnect;

use self::address::Address;
use crate::error::causes;

pub(crate) const CONNECT_TIME: Duration = Duration::from_secs(30);

type Password = Arc<dyn Fn() -> Result<String, UserError> + Send + Sync>;

/// How to reach a database. A connection string converts into it.
#[derive(Clone)]
#[must_use]
pub struct Database {
    address: String,
    /// `None`: the address has the password, or the server wants none.
    password: Option<Password>,
    /// `None`: the address says how the server is verified.
    roots: Option<PathBuf>,
}

impl Database {
    /// Takes a connection string, such as `postgresql://user@host/name` or `host=db user=tide sslmode=verify-full`.
    ///
    /// Among several hosts, the first that takes writes is used.
    pub fn new(address: impl Into<String>) -> Self {
        Self { address: address.into(), password: None, roots: None }
    }

    /// Reads the password from a file on each task manager, without its final line break.
    pub fn password_from_file(self, path: impl Into<PathBuf>) -> Self {
        let path = path.into();
        self.password_with(move || match std::fs::read_to_string(&path) {
            Ok(text) => Ok(text.trim_end_matches(['\r', '\n']).to_owned()),
            Err(error) => {
                Err(format!("cannot read password in {}: {error}; put the file on every task manager", path.display())
                    .into())
            }
        })
    }

    /// Asks for the password whenever a task connects.
    pub fn password_with(self, password: impl Fn() -> Result<String, UserError> + Send + Sync + 'static) -> Self {
        Self { password: Some(Arc::new(password)), ..self }
    }

    /// Verifies the server's certificate and name by this PEM file on each task manager, in every `sslmode`.
    pub fn root_certificate(self, path: impl Into<PathBuf>) -> Self {
        Self { roots: Some(path.into()), ..self }
    }

    pub(crate) fn connect(&self) -> Result<Client, UserError> {
        self.find_server().map(|(client, _)| client)
    }

    /// Connects to the first host that answers.
    pub(crate) fn find_server(&self) -> Result<(Client, ConnectedHost), UserError> {
        let address = Address::parse(&self.address)?;
        let (mode, tls) = tls::settings(&address, self.roots.as_deref())?;
        let (password, hosts, mut failures) =
            (self.password.as_ref().map(|ask| ask()).transpose()?, address.hosts(), Vec::new());
        for mut config in hosts {
            password.as_ref().map(|password| config.password(password));
            config.ssl_mode(mode).connect_timeout(*address.config.get_connect_timeout().unwrap_or(&CONNECT_TIME));
            config.keepalives_idle(config.get_keepalives_idle().min(CONNECT_TIME));
            if config.get_application_name().is_none() {
                config.application_name("tidemill");
            }
            match config.connect(MakeRustlsConnect::new(tls.clone())) {
                Ok(client) => return Ok((client, ConnectedHost { config, tls })),
                Err(error) if error.code() == Some(&SqlState::INVALID_CATALOG_NAME) => {
                    return Err(permanent(format!(
                        "cannot connect to PostgreSQL: {}; create it, or correct the name",
                        causes(&error)
                    )));
                }
                Err(error) => {
                    failures.push(format!(
                        "{:?}, port {:?}: {}",
                        config.get_hosts(),
                        config.get_ports(),
                        causes(&error)
                    ));
                }
            }
        }
        let reason = failures.join("; ");
        let advice = if reason.contains("certificate") {
            "name the issuer with sslrootcert or Database::root_certificate"
        } else {
            "check the server, the connection string and the password"
        };
        Err(format!("cannot connect to PostgreSQL at {reason}; {advice}").into())
    }
}

/// The host that answered.
pub(crate) struct ConnectedHost {
    pub(crate) config: Config,
    pub(crate) tls: ClientConfig,
}

impl<S: AsRef<str>> From<S> for Database {
    fn from(address: S) -> Self {
        Self::new(address.as_ref())
    }
}
