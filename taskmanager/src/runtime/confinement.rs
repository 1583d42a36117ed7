//! What a forked child does before it becomes an executor.

use std::ffi::{CStr, CString};
use std::fs::File;
use std::io::{self, Write};
use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use nix::libc;
use rustix::process::{chdir, getpid};
use rustix::thread::{CapabilitySet, CapabilitySets, capabilities, set_capabilities};

use super::executor_user::ExecutorUser;
use super::process_tree::set_tag;

/// From `asm-generic/fcntl.h`.
const F_SETSIG: libc::c_int = 10;

/// Tags the child, switches its user, and enters `wanted`, or `fallback` if that user cannot.
///
/// `group` is the `cgroup.procs` of the child's control group; with `None`, it stays in the agent's.
/// `lifeline` is the read end of a pipe. When its write end closes, as at the agent's death, the kernel kills the
/// child's process group.
#[expect(unsafe_code, reason = "code between fork and exec has no safe form")]
pub(super) fn apply(
    command: &mut Command,
    user: Option<ExecutorUser>,
    (wanted, fallback): (&Path, &Path),
    lifeline: &OwnedFd,
    (tag, group): (u64, Option<File>),
) -> io::Result<()> {
    let text = |path: &Path| CString::new(path.as_os_str().as_bytes());
    let wanted = text(wanted).ok().filter(|_| wanted.is_absolute());
    let fallback = text(fallback)?;
    let lifeline = lifeline.as_raw_fd();
    let confine = move || {
        group.as_ref().map_or(Ok(()), |mut group| group.write_all(b"0"))?;
        set_tag(tag);
        user.as_ref().map_or(Ok(()), ExecutorUser::switch)?;
        arm(lifeline)?;
        if user.is_none() {
            return enter(wanted.as_deref(), &fallback);
        }
        // A switch between two ordinary users retains the agent's capabilities until `execve`.
        let held = capabilities(None)?;
        set_capabilities(None, CapabilitySets { effective: CapabilitySet::empty(), ..held })?;
        let entered = wanted.as_deref().is_some_and(|wanted| chdir(wanted).is_ok());
        set_capabilities(None, held)?;
        if entered { Ok(()) } else { enter(None, &fallback) }
    };
    // SAFETY: the closure makes only system calls. It neither allocates nor locks.
    unsafe { command.pre_exec(confine) };
    Ok(())
}

fn enter(wanted: Option<&CStr>, fallback: &CStr) -> io::Result<()> {
    if wanted.is_some_and(|wanted| chdir(wanted).is_ok()) { Ok(()) } else { Ok(chdir(fallback)?) }
}

#[expect(unsafe_code, reason = "neither rustix nor nix offers these commands")]
fn arm(lifeline: RawFd) -> io::Result<()> {
    let group = -getpid().as_raw_nonzero().get();
    for (command, value) in [(libc::F_SETOWN, group), (F_SETSIG, libc::SIGKILL), (libc::F_SETFL, libc::O_ASYNC)] {
        // SAFETY: these commands take an integer, and touch no memory.
        if unsafe { libc::fcntl(lifeline, command, value) } == -1 {
            return Err(io::Error::last_os_error());
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt;

    use super::*;

    #[test]
    fn closing_the_parents_pipe_kills_the_child() {
        let (reader, writer) = io::pipe().unwrap();
        let reader = OwnedFd::from(reader);
        let mut command = Command::new("sleep");
        command.arg("1000").process_group(0);
        apply(&mut command, None, (Path::new("/nowhere"), Path::new("/")), &reader, (1, None)).unwrap();
        let mut child = command.spawn().unwrap();
        drop(writer);
        assert_eq!(child.wait().unwrap().signal(), Some(libc::SIGKILL));
    }
}
