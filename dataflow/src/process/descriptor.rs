//! Descriptors inherited from the agent: 3 is the control socket, and 4 delivers data connections.

use std::os::fd::{BorrowedFd, FromRawFd, OwnedFd, RawFd};
use std::os::unix::net::UnixStream;

use rustix::io::FdFlags;
use rustix::net::RecvFlags;

use super::{Error, MAGIC};
use crate::support::role;

const CONTROL: RawFd = 3;
const CONNECTIONS: RawFd = 4;

pub(super) struct InheritedSockets {
    pub(super) control: UnixStream,
    pub(super) connections: OwnedFd,
}

/// Takes ownership of the descriptors. Returns `None`, without side effects, if no agent passed them.
pub(super) fn inherited() -> Result<Option<InheritedSockets>, Error> {
    if role::is_executor() {
        return Err(Error::Taken);
    }
    if !is_socket(CONTROL) || !magic_waits() {
        return Ok(None);
    }
    if !is_socket(CONNECTIONS) {
        return Err(Error::Protocol { reason: "descriptor 4 is not a socket".into() });
    }
    if !role::become_executor() {
        return Err(Error::Taken);
    }
    let (control, connections) = take();
    for descriptor in [&control, &connections] {
        rustix::io::fcntl_setfd(descriptor, FdFlags::CLOEXEC)
            .map_err(|error| Error::set_up("set close-on-exec")(error.into()))?;
        rustix::io::ioctl_fionbio(descriptor, false)
            .map_err(|error| Error::set_up("make the descriptors blocking")(error.into()))?;
    }
    Ok(Some(InheritedSockets { control: control.into(), connections }))
}

fn is_socket(descriptor: RawFd) -> bool {
    std::fs::read_link(format!("/proc/self/fd/{descriptor}"))
        .is_ok_and(|target| target.to_string_lossy().starts_with("socket:"))
}

/// Peeks whether descriptor 3 starts with the magic bytes.
fn magic_waits() -> bool {
    let mut first = [0; MAGIC.len()];
    #[expect(unsafe_code, reason = "an inherited descriptor has no owner in this program to borrow it from")]
    // SAFETY: the descriptor is open (`is_socket`) and is borrowed only for the peek below. If another thread closes it
    // meanwhile, the call fails or peeks at another descriptor. Neither affects memory safety.
    let control = unsafe { BorrowedFd::borrow_raw(CONTROL) };
    let peeked = rustix::net::recv(control, &mut first[..], RecvFlags::PEEK | RecvFlags::DONTWAIT);
    matches!(peeked, Ok((length, _)) if length == MAGIC.len()) && first == MAGIC
}

fn take() -> (OwnedFd, OwnedFd) {
    #[expect(unsafe_code, reason = "an inherited descriptor has no owner in this program to take it from")]
    // SAFETY: both descriptors are open (`is_socket`). Only an agent writes the magic, and it passes descriptors 3 and
    // 4 together. So no other code in this process opened or owns them. `become_executor` ensures that this runs once.
    unsafe {
        (OwnedFd::from_raw_fd(CONTROL), OwnedFd::from_raw_fd(CONNECTIONS))
    }
}
