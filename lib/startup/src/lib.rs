//! What Tidemill's programs share at their start: the configuration file, the servers' runtime and failure report.

mod failure;
mod file;
mod host;
mod platform;
mod runtime;
mod text;
mod upgrade_options;
pub mod yaml;

pub use failure::report_failure;
pub use file::{Error, configuration};
pub use host::{advertised_host, host_name};
pub use platform::Platform;
pub use runtime::{block_on_disk, run_server, run_server_with_urgent};
pub use text::decode;
pub use upgrade_options::upgrade_options;
