//! The message with which a failed server exits.

use std::error::Error;
use std::io::{self, Write};
use std::process::ExitCode;

/// Prints the error on standard error, and returns exit code 1.
pub fn report_failure(program: &str, error: &dyn Error) -> ExitCode {
    // `eprintln!` would panic on a closed pipe, and so change the exit code.
    drop(writeln!(io::stderr(), "{program}: {}", describe(error)));
    ExitCode::FAILURE
}

/// Appends the causes that the error's message does not already quote.
fn describe(error: &dyn Error) -> String {
    let mut message = error.to_string();
    let mut next = error.source();
    while let Some(cause) = next {
        let text = cause.to_string();
        if !message.contains(text.trim()) {
            message.push_str(": ");
            message.push_str(text.trim());
        }
        next = cause.source();
    }
    message
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, thiserror::Error)]
    #[error("{0}")]
    struct ErrorWithSource(&'static str, #[source] io::Error);

    #[test]
    fn error_chain_does_not_repeat_a_cause() {
        let check = |message| describe(&ErrorWithSource(message, io::Error::other("disk full")));
        assert_eq!(check("cannot write"), "cannot write: disk full");
        assert_eq!(check("cannot write: disk full; free space"), "cannot write: disk full; free space");
    }
}
