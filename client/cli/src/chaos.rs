//! `tidemill chaos`, which execs the chaos harness.

use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};

use super::error::Error;
use super::install::{COORDINATOR, HARNESS, TASK_MANAGER};
use super::local_cluster::{BIN_DIR_VARIABLE, find_programs};

/// Returns only on error.
pub(super) fn run(arguments: &[OsString]) -> Result<ExitCode, Error> {
    let [harness, coordinator, _] = find_programs([HARNESS, COORDINATOR, TASK_MANAGER]).map_err(Error::NoHarness)?;
    let servers = coordinator.parent().unwrap_or(&coordinator);
    let reason = Command::new(&harness).arg("chaos").args(arguments).env(BIN_DIR_VARIABLE, servers).exec().to_string();
    Err(Error::Program { program: harness.display().to_string(), reason })
}
