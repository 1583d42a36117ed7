//! Finds the cluster and the login as the command line does.

use tidemill_model::arguments::split_addresses;
use tidemill_model::config::DEFAULT_COORDINATOR;

use super::{Error, JobClient};

/// Holds the coordinators' addresses.
#[doc(hidden)]
pub const COORDINATORS_VARIABLE: &str = "TIDEMILL_COORDINATORS";

/// The addresses behind the proxy of `tidemill run`. Advice names them, because the proxy ends with the program.
#[doc(hidden)]
pub const PROXIED_VARIABLE: &str = "TIDEMILL_PROXIED_COORDINATORS";

/// Holds a token that overrides all stored logins.
pub const TOKEN_VARIABLE: &str = "TIDEMILL_TOKEN";

/// Tells whether the text is `host:port`.
#[must_use]
pub fn is_address(text: &str) -> bool {
    text.rsplit_once(':').is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok())
}

impl JobClient {
    /// Creates a client for the cluster that `tidemill` would use. Connects on first use.
    ///
    /// The addresses come from `TIDEMILL_COORDINATORS`, else from the login, else they are `127.0.0.1:6123`. The login
    /// comes from `TIDEMILL_TOKEN`, else from `tidemill login`. Logins need the feature `tls`.
    ///
    /// # Errors
    ///
    /// [`Error::Refused`] when an address or the login is malformed, or a token is set without the feature `tls`.
    pub fn from_env() -> Result<Self, Error> {
        let mut coordinators = split_addresses(&std::env::var(COORDINATORS_VARIABLE).unwrap_or_default());
        if let Some(address) = coordinators.iter().find(|address| !is_address(address)) {
            return Err(Error::Refused(format!(
                "cannot read ${COORDINATORS_VARIABLE}: {address:?} is not host:port; give a list such as a:6123,b:6123"
            )));
        }
        if cfg!(not(feature = "tls")) && std::env::var_os(TOKEN_VARIABLE).is_some_and(|token| !token.is_empty()) {
            return Err(Error::Refused(format!(
                "cannot use ${TOKEN_VARIABLE}: this program has no TLS; enable the feature `tls` of the crate `tidemill`"
            )));
        }
        #[cfg(feature = "tls")]
        if coordinators.is_empty() {
            coordinators = super::logins::token_for(&[])?.map(|token| token.coordinators).unwrap_or_default();
        }
        if coordinators.is_empty() {
            coordinators.push(DEFAULT_COORDINATOR.to_owned());
        }
        Self::logged_in(coordinators)
    }

    /// Creates a client with the login to these coordinators, if there is one and the program has TLS.
    #[doc(hidden)]
    pub fn logged_in(coordinators: Vec<String>) -> Result<Self, Error> {
        #[cfg(feature = "tls")]
        if let Some(token) = super::logins::token_for(&coordinators)? {
            return Ok(Self::new(coordinators).with_token(&token));
        }
        Ok(Self::new(coordinators))
    }
}
