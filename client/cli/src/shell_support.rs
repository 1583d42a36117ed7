//! `tidemill completions` and `tidemill man-pages`, generated from the commands' definitions.

use std::path::Path;
use std::process::ExitCode;

use clap::CommandFactory;
use clap_complete::Shell;

use super::arguments::Arguments;
use super::error::Error;
use super::output::print;
use tidemill_job_client as job_client;

pub(super) fn completions(shell: Shell) -> Result<ExitCode, Error> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Arguments::command(), "tidemill", &mut script);
    // `print` would escape the tabs that indent fish's functions.
    print(&String::from_utf8_lossy(&script).replace('\t', "    "))
}

pub(super) fn man_pages(dir: &Path) -> Result<ExitCode, Error> {
    let written = std::fs::create_dir_all(dir).and_then(|()| clap_mangen::generate_to(Arguments::command(), dir));
    written.map_err(|error| job_client::Error::File { path: dir.display().to_string(), reason: error.to_string() })?;
    Ok(ExitCode::SUCCESS)
}
