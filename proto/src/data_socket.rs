//! The options of a data connection's socket, shared by executors and the task managers that relay for them.

use std::io;
use std::net::TcpStream;
use std::os::fd::AsFd;
use std::time::Duration;

use nix::errno::Errno;
use nix::sys::socket::setsockopt;
use nix::{getsockopt_impl, libc, setsockopt_impl, sockopt_impl};
use rustix::net::sockopt;

/// The peer timeout where no task manager has given one.
pub const PEER_TIMEOUT_DEFAULT: Duration = Duration::from_secs(20);

/// The shortest peer timeout. It lets one keep-alive probe get lost.
pub const PEER_TIMEOUT_MIN: Duration = Duration::from_secs(3);

/// Keep-alive interval for idle connections.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// Limit on unanswered probes. The peer timeout takes precedence.
const PROBES: u32 = 20;

/// The longest pause between two retransmissions.
///
/// By default, pauses double from 200 ms with no useful cap. Records would resume long after a partition has ended.
const RETRANSMISSION_PAUSE_MS: u32 = 1_000;

/// `TCP_RTO_MAX_MS` of `linux/tcp.h`.
const TCP_RTO_MAX_MS: i32 = 44;

sockopt_impl!(
    /// The longest pause between two retransmissions, in milliseconds.
    RetransmissionPauseMax,
    Both,
    libc::IPPROTO_TCP,
    TCP_RTO_MAX_MS,
    u32
);

/// Sets blocking mode, whatever the previous owner chose. Also enables `TCP_NODELAY` and [`watch_peer`].
pub fn prepare(stream: &TcpStream, peer_timeout: Duration) -> io::Result<()> {
    stream.set_nonblocking(false)?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(None)?;
    stream.set_write_timeout(None)?;
    watch_peer(stream, peer_timeout)
}

/// Makes the connection fail once the peer has acknowledged nothing for `peer_timeout`, and recover quickly before that.
pub fn watch_peer(stream: &impl AsFd, peer_timeout: Duration) -> io::Result<()> {
    sockopt::set_socket_keepalive(stream, true)?;
    sockopt::set_tcp_keepidle(stream, PROBE_INTERVAL)?;
    sockopt::set_tcp_keepintvl(stream, PROBE_INTERVAL)?;
    sockopt::set_tcp_keepcnt(stream, PROBES)?;
    sockopt::set_tcp_user_timeout(stream, i32::try_from(peer_timeout.as_millis()).unwrap_or(i32::MAX).unsigned_abs())?;
    match setsockopt(stream, RetransmissionPauseMax, &RETRANSMISSION_PAUSE_MS) {
        // The option needs Linux 6.15. Older kernels only recover more slowly from a partition.
        Ok(()) | Err(Errno::ENOPROTOOPT) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::net::TcpListener;

    use nix::sys::socket::getsockopt;

    use super::*;

    #[test]
    fn data_socket_uses_keepalive_and_retransmits_every_second() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let stream = TcpStream::connect(listener.local_addr().expect("bound")).expect("listens");
        let known = getsockopt(&stream, RetransmissionPauseMax);
        prepare(&stream, PEER_TIMEOUT_MIN).expect("every option is allowed");
        assert!(stream.nodelay().expect("a socket") && sockopt::socket_keepalive(&stream).expect("a socket"));
        assert_eq!(sockopt::tcp_keepintvl(&stream), Ok(PROBE_INTERVAL));
        assert_eq!(sockopt::tcp_user_timeout(&stream), Ok(3_000));
        match known {
            Ok(before) => {
                assert!(before > RETRANSMISSION_PAUSE_MS, "{before} ms");
                assert_eq!(getsockopt(&stream, RetransmissionPauseMax), Ok(RETRANSMISSION_PAUSE_MS));
            }
            Err(Errno::ENOPROTOOPT) => {
                writeln!(std::io::stderr(), "SKIPPED: this kernel has no TCP_RTO_MAX_MS").expect("open")
            }
            Err(error) => panic!("{error}"),
        }
    }
}
