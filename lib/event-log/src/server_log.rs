//! A server's log for people, on standard error.

use std::io::{self, IsTerminal};

use tidemill_model::visible::visible;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::field::MakeExt;
use tracing_subscriber::fmt::format::debug_fn;

/// Starts the log. `RUST_LOG` overrides `filter`. Each event is one line, so users' text cannot forge another event.
pub fn init(filter: &str) {
    let fields = debug_fn(|writer, field, value| {
        let value = visible(&format!("{value:?}"));
        if field.name() == "message" { write!(writer, "{value}") } else { write!(writer, "{field}={value}") }
    });
    tracing_subscriber::fmt()
        .fmt_fields(fields.delimited(" "))
        .with_env_filter(EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new(filter)))
        .with_writer(io::stderr)
        .with_ansi(io::stderr().is_terminal())
        // Reporting a logging error to a closed terminal would panic.
        .log_internal_errors(false)
        .init();
}
