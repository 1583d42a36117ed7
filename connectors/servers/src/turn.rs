//! Limits the tests that run clusters at the same time, across all test programs on this machine.
//!
//! A cluster needs processor time even while its test waits. Too many of them miss their heartbeats, and their restarts
//! add to the load.

use std::cell::OnceCell;
use std::io::ErrorKind;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixListener};
use std::thread;
use std::time::Duration;

const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// One of a limited number of permits. It is an abstract socket, which needs no folder and ends with its process.
pub struct Turn {
    _socket: UnixListener,
}

impl Turn {
    /// Takes one of the `count` turns with this name. Returns `None` if all are taken.
    pub fn try_take(name: &str, count: usize) -> Option<Self> {
        (0..count).find_map(|number| {
            let address = SocketAddr::from_abstract_name(format!("{name}-{number}")).unwrap();
            match UnixListener::bind_addr(&address) {
                Err(error) if error.kind() == ErrorKind::AddrInUse => None,
                bound => Some(Self { _socket: bound.unwrap() }),
            }
        })
    }
}

/// Blocks until this test may start clusters. The turn ends with the test's thread, so a test can start several.
///
/// There is one turn more than there are cores. Unlike `nproc`, that count respects a container's CPU quota.
pub fn await_cluster_turn() {
    thread_local! {
        static OWN: OnceCell<Turn> = const { OnceCell::new() };
    }
    let count = thread::available_parallelism().unwrap().get() + 1;
    OWN.with(|own| {
        own.get_or_init(|| {
            loop {
                match Turn::try_take("tidemill-test-cluster", count) {
                    Some(turn) => break turn,
                    None => thread::sleep(RETRY_PAUSE),
                }
            }
        });
    });
}
