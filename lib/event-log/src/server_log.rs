//! A server's log for people, on standard error.

use std::io::{self, IsTerminal, Write};
use std::os::fd::AsFd;
use std::sync::Mutex;

use nix::libc::PIPE_BUF;
use nix::poll::{PollFd, PollFlags, poll};
use tidemill_model::visible::visible;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::field::MakeExt;
use tracing_subscriber::fmt::format::debug_fn;

/// Time for which a line waits for a slow reader, in milliseconds.
const TIMEOUT_MS: u16 = 100;

/// Drops lines while their reader does not read, because a blocked log would block the server. Unlike a queue, it loses
/// no line in a crash.
struct LossyLog<W> {
    output: W,
    /// Number of lines dropped since the last complete line.
    dropped: u64,
}

impl<W: Write + AsFd> LossyLog<W> {
    /// Returns whether all of `text` was written.
    fn offer(&mut self, text: &[u8]) -> bool {
        let timeout = if self.dropped == 0 { TIMEOUT_MS } else { 0 };
        // A writable pipe takes this many bytes without blocking.
        text.chunks(PIPE_BUF).all(|piece| {
            let is_full = poll(&mut [PollFd::new(self.output.as_fd(), PollFlags::POLLOUT)], timeout) == Ok(0);
            !is_full && self.output.write_all(piece).is_ok()
        })
    }
}

impl<W: Write + AsFd> Write for LossyLog<W> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let dropped = self.dropped;
        if dropped > 0
            && self.offer(format!("\nWARN {dropped} log lines were dropped: the log's reader is too slow\n").as_bytes())
        {
            self.dropped = 0;
        }
        if self.dropped > 0 || !self.offer(line) {
            self.dropped += 1;
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Starts the log. `RUST_LOG` overrides `filter`. Each event is one line, so users' text cannot forge another event.
pub fn init(filter: &str) {
    let fields = debug_fn(|writer, field, value| {
        let value = visible(&format!("{value:?}"));
        if field.name() == "message" { write!(writer, "{value}") } else { write!(writer, "{field}={value}") }
    });
    tracing_subscriber::fmt()
        .fmt_fields(fields.delimited(" "))
        .with_env_filter(EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new(filter)))
        .with_writer(Mutex::new(LossyLog { output: io::stderr(), dropped: 0 }))
        .with_ansi(io::stderr().is_terminal())
        // Reporting a logging error to a closed terminal would panic.
        .log_internal_errors(false)
        .init();
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    #[test]
    fn a_full_pipe_drops_and_counts_lines() {
        let (mut reader, output) = io::pipe().unwrap();
        let mut log = LossyLog { output, dropped: 0 };
        let mut lines = 0;
        while log.dropped < 3 {
            log.write_all(&[b'x'; 1024]).unwrap();
            lines += 1;
        }
        reader.read_exact(&mut vec![0; (lines - 3) * 1024]).unwrap();
        log.write_all(b"next").unwrap();
        drop(log);
        assert_eq!(
            io::read_to_string(reader).unwrap(),
            "\nWARN 3 log lines were dropped: the log's reader is too slow\nnext"
        );
    }
}
