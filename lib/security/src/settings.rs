//! A server's security options.

use std::net::IpAddr;
use std::path::PathBuf;

use tidemill_model::config::{self, ConfigOption, Configuration, Scope, bare_host};

use crate::{Error, PemFiles};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// `--insecure`: callers without proof may do everything until the cluster is closed.
    pub insecure: bool,
    /// Whether the ports are bound to an address other than loopback.
    pub exposed: bool,
    pub trusts_own_user: bool,
    /// The advertised host.
    pub host: String,
    /// Further names of this server, with commas between them.
    pub alternative_names: String,
    pub join_file: Option<PathBuf>,
    /// The operator's certificate and CA file; `None`: the cluster's CA issues certificates.
    pub own_certificate: Option<(PemFiles, PathBuf)>,
    /// The HTTP port's certificate; `None`: the member's certificate.
    pub browser_certificate: Option<PemFiles>,
}

impl Default for Settings {
    /// Admits only the process's own user.
    fn default() -> Self {
        Self {
            insecure: false,
            exposed: false,
            trusts_own_user: true,
            host: "localhost".to_owned(),
            alternative_names: String::new(),
            join_file: None,
            own_certificate: None,
            browser_certificate: None,
        }
    }
}

impl Settings {
    /// Reads the options of a server that binds to `bind_host` and advertises `host`.
    pub fn new(configuration: &Configuration, insecure: bool, bind_host: &str, host: &str) -> Result<Self, Error> {
        let path = |option: &ConfigOption<Option<String>>| configuration.get(option).map(PathBuf::from);
        let own = [&config::SECURITY_CERTIFICATE, &config::SECURITY_KEY, &config::SECURITY_CA];
        let own_certificate = match own.map(path) {
            [Some(certificate), Some(key), Some(authorities)] => Some((PemFiles { certificate, key }, authorities)),
            [None, None, None] => None,
            _ => return Err(Error::Incomplete("security.certificate, security.key and security.ca")),
        };
        let browser = [&config::COORDINATOR_HTTP_CERTIFICATE, &config::COORDINATOR_HTTP_KEY];
        let browser_certificate = match (configuration.scope() == Scope::Coordinator).then(|| browser.map(path)) {
            Some([Some(certificate), Some(key)]) => Some(PemFiles { certificate, key }),
            Some([None, None]) | None => None,
            Some(_) => return Err(Error::Incomplete("coordinator.http.certificate and coordinator.http.key")),
        };
        Ok(Self {
            insecure,
            exposed: !is_loopback(bind_host),
            trusts_own_user: configuration.get(&config::SECURITY_TRUST_OWN_USER),
            host: host.to_owned(),
            alternative_names: configuration
                .get(&config::COORDINATOR_ALTERNATIVE_NAMES)
                .filter(|_| configuration.scope() == Scope::Coordinator)
                .unwrap_or_default(),
            join_file: path(&config::SECURITY_JOIN_FILE),
            own_certificate,
            browser_certificate,
        })
    }

    /// Returns the advertised host, then the alternative names.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        std::iter::once(&*self.host)
            .chain(self.alternative_names.split(',').map(str::trim).filter(|name| !name.is_empty()))
    }

    /// Tells whether the process uses only TLS with other members, whatever the cluster's state.
    pub fn requires_tls(&self) -> bool {
        !self.insecure && (self.exposed || self.join_file.is_some() || self.own_certificate.is_some())
    }
}

pub fn is_loopback(host: &str) -> bool {
    host == "localhost" || bare_host(host).parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}
