//! The unsafe ioctl that simulates power loss on ext4.

use std::fs::File;
use std::io;
use std::path::Path;

use rustix::ioctl::{Setter, ioctl, opcode};

/// `EXT4_IOC_SHUTDOWN`: all further I/O fails.
const SHUTDOWN: rustix::ioctl::Opcode = opcode::read::<u32>(b'X', 125);
/// Shutdown flag that discards the in-memory journal.
const NO_LOG_FLUSH: u32 = 2;

/// Shuts down the file system that contains `folder`.
pub(super) fn cut(folder: &Path) -> io::Result<()> {
    let folder = File::open(folder)?;
    // SAFETY: the kernel reads one `u32` behind the pointer that `Setter` hands over, and writes nothing.
    #[expect(unsafe_code, reason = "the call has no safe form")]
    unsafe { ioctl(&folder, Setter::<SHUTDOWN, u32>::new(NO_LOG_FLUSH)) }.map_err(io::Error::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn power_cut_affects_no_other_file_system() {
        // procfs does not implement the ioctl, so this call is harmless.
        assert!(cut(Path::new("/proc")).is_err());
    }
}
