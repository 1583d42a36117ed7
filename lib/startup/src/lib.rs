//! What Tidemill's programs share at their start: the configuration file, the servers' runtime and failure report.

mod failure;
mod file;
mod runtime;

pub use failure::report_failure;
pub use file::{Error, configuration};
pub use runtime::server_runtime;
