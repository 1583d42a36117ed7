//! Ports for a local cluster: chosen once, stable across restarts, and reserved while the cluster's handle lives.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::os::fd::OwnedFd;

use rustix::io::Errno;
use rustix::net::{AddressFamily, SocketFlags, SocketType, bind, getsockname, socket_with, sockopt};

/// Lower ports are left to other services.
const LOWEST: u16 = 10_000;
/// Start of the ephemeral port range if the kernel does not report it.
const EPHEMERAL_DEFAULT: u16 = 32_768;
/// Number of random ports to try before letting the kernel choose.
const CANDIDATES: usize = 1000;

/// A port on 127.0.0.1 that is unavailable to other reservations and to outgoing connections.
///
/// A reservation is a bound socket that never listens. A server can still listen on the port, also after a restart. Two
/// sockets may share a port if both set SO_REUSEADDR and at most one listens. Every Rust listener sets that option. A
/// reservation sets it only after binding, so two reservations never share a port.
///
/// A forked process holds a copy of the socket until it execs. That copy does not block a server either.
#[derive(Debug)]
pub(super) struct PortReservation {
    port: u16,
    /// Closing the socket releases the port.
    _socket: OwnedFd,
}

impl PortReservation {
    /// Reserves `count` distinct ports.
    ///
    /// Prefers ports below the ephemeral range, because a reopened cluster has no reservations. Otherwise a client
    /// dialling a stopped coordinator could get that port as its source port. The client would connect to itself and
    /// block the coordinator's restart.
    pub(super) fn some(count: usize) -> io::Result<Vec<Self>> {
        let range = LOWEST..ephemeral_start();
        let mut reserved = Vec::with_capacity(count);
        for _ in 0..CANDIDATES {
            if reserved.len() == count || range.is_empty() {
                break;
            }
            reserved.extend(Self::of(fastrand::u16(range.clone()))?);
        }
        while reserved.len() < count {
            reserved.extend(Self::of(0)?);
        }
        Ok(reserved)
    }

    /// Reserves `port`, or returns `None` if it is unavailable. Port 0 lets the kernel choose.
    fn of(port: u16) -> io::Result<Option<Self>> {
        let socket = socket_with(AddressFamily::INET, SocketType::STREAM, SocketFlags::CLOEXEC, None)?;
        match bind(&socket, &SocketAddrV4::new(Ipv4Addr::LOCALHOST, port)) {
            Ok(()) => {}
            Err(Errno::ADDRINUSE | Errno::ACCESS) => return Ok(None),
            Err(error) => return Err(error.into()),
        }
        // Set after binding; otherwise two reservations could bind the same port.
        sockopt::set_socket_reuseaddr(&socket, true)?;
        let port = SocketAddr::try_from(getsockname(&socket)?)?.port();
        Ok(Some(Self { port, _socket: socket }))
    }

    pub(super) fn port(&self) -> u16 {
        self.port
    }
}

fn ephemeral_start() -> u16 {
    let text = std::fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range").unwrap_or_default();
    text.split_whitespace().next().and_then(|low| low.parse().ok()).unwrap_or(EPHEMERAL_DEFAULT)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::net::{TcpListener, TcpStream};

    use super::*;

    fn reservation() -> PortReservation {
        PortReservation::some(1).unwrap().remove(0)
    }

    fn is_free(port: u16) -> bool {
        PortReservation::of(port).unwrap().is_some()
    }

    /// Listens on `port`. Retries while a process forked by another test holds a copy of the previous listener.
    fn listen(port: u16) -> TcpListener {
        loop {
            match TcpListener::bind(("127.0.0.1", port)) {
                Ok(server) => return server,
                Err(error) => assert_eq!(error.kind(), io::ErrorKind::AddrInUse),
            }
            std::thread::yield_now();
        }
    }

    #[test]
    fn a_reserved_port_cannot_be_reserved_again_until_it_is_released() {
        let reserved = reservation();
        let port = reserved.port();
        assert!(!is_free(port));
        drop(reserved);
        // A process forked by another test may still hold a copy of the socket.
        while !is_free(port) {
            std::thread::yield_now();
        }
    }

    #[test]
    fn server_can_rebind_a_reserved_port() {
        let reserved = reservation();
        let port = reserved.port();
        for _ in 0..3 {
            let server = listen(port);
            let client = TcpStream::connect(("127.0.0.1", port)).unwrap();
            let (accepted, _) = server.accept().unwrap();
            assert!(!is_free(port), "it is listened on");
            assert!(TcpListener::bind(("127.0.0.1", port)).is_err(), "one server at a time");
            // Close the server side first, so the next server finds a lingering connection on the port.
            drop((accepted, client, server));
            assert!(!is_free(port), "it is still reserved");
        }
    }

    #[test]
    fn a_port_that_is_listened_on_is_not_reserved() {
        let server = TcpListener::bind("127.0.0.1:0").unwrap();
        assert!(!is_free(server.local_addr().unwrap().port()));
    }

    #[test]
    fn a_reserved_port_without_a_server_refuses_connections() {
        let reserved = reservation();
        let error = TcpStream::connect(("127.0.0.1", reserved.port())).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused);
    }

    #[test]
    fn reservations_made_at_the_same_time_are_all_different() {
        const THREADS: usize = 8;
        const EACH: usize = 64;
        let reserved: Vec<PortReservation> = std::thread::scope(|scope| {
            let threads: Vec<_> = (0..THREADS).map(|_| scope.spawn(|| PortReservation::some(EACH).unwrap())).collect();
            threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
        });
        let ports: BTreeSet<u16> = reserved.iter().map(PortReservation::port).collect();
        assert_eq!(ports.len(), THREADS * EACH);
    }

    #[test]
    fn the_kernel_chooses_a_port_when_no_candidate_is_free() {
        let chosen = PortReservation::of(0).unwrap().expect("the kernel finds one");
        assert!(chosen.port() != 0 && !is_free(chosen.port()));
    }
}
