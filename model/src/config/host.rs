//! Host syntax. Brackets around an IPv6 address are required with a port, and optional without.

/// Strips the brackets from an IPv6 address, as the system's resolver requires.
#[must_use]
pub fn bare_host(host: &str) -> &str {
    host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host)
}

/// Formats `host:port`, with brackets around an IPv6 address.
#[must_use]
pub fn with_port(host: &str, port: u16) -> String {
    let host = bare_host(host);
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ipv6_host_has_brackets_only_with_a_port() {
        let addresses = ["::1", "[::1]", "127.0.0.1", "worker-1"].map(|host| (bare_host(host), with_port(host, 6121)));
        let expected = [("::1", "[::1]:6121"), ("::1", "[::1]:6121"), ("127.0.0.1", "127.0.0.1:6121")];
        assert_eq!(addresses[..3], expected.map(|(bare, dialled)| (bare, dialled.to_owned())));
        assert_eq!(addresses[3], ("worker-1", "worker-1:6121".to_owned()));
    }
}
