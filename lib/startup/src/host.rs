//! The host under which other processes reach a server.

use std::net::IpAddr;

use tidemill_model::config::bare_host;

/// Returns the configured host, else the bind address, else for a wildcard the machine's name.
/// `None`: other machines could not dial the result.
pub fn advertised_host(configured: Option<String>, bind_host: &str) -> Option<String> {
    choose(configured, bind_host, &host_name())
}

/// Returns the machine's name, or an empty text.
pub fn host_name() -> String {
    nix::unistd::gethostname().ok().and_then(|name| name.into_string().ok()).unwrap_or_default()
}

fn choose(configured: Option<String>, bind_host: &str, machine: &str) -> Option<String> {
    let is_wildcard = |host: &str| bare_host(host).parse().is_ok_and(|address: IpAddr| address.is_unspecified());
    let is_named = !["", "(none)", "localhost", "localhost.localdomain"].contains(&machine);
    match configured {
        Some(host) => Some(host).filter(|host| !is_wildcard(host)),
        None if is_wildcard(bind_host) => is_named.then(|| machine.to_owned()),
        None => Some(bind_host.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcard_bind_address_advertises_host_name() {
        assert_eq!(choose(None, "0.0.0.0", "m1").as_deref(), Some("m1"));
        assert_eq!(choose(None, "127.0.0.1", "m1").as_deref(), Some("127.0.0.1"));
        assert_eq!(choose(Some("c1".into()), "[::]", "m1").as_deref(), Some("c1"));
        assert_eq!(choose(None, "[::]", "localhost"), None);
        assert_eq!(choose(Some("0.0.0.0".into()), "0.0.0.0", "m1"), None);
    }
}
