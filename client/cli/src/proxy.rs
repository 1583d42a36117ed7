//! `tidemill proxy`, and the proxy that `tidemill run` starts for its program.

use std::io::{self, BufRead, BufReader};
use std::net::Ipv4Addr;
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode, Stdio};

use clap::Args;
use rustix::process::{Signal, set_parent_process_death_signal};
use tidemill_security::Proxy;
use tokio::net::TcpListener;

use super::error::Error;
use super::logins;
use super::output::write;
use super::shared_arguments::{COORDINATORS_VARIABLE, ClusterArguments};

#[derive(Debug, Args)]
pub(super) struct ProxyCommand {
    #[command(flatten)]
    cluster: ClusterArguments,
    /// The loopback port; 0 lets the system choose.
    #[arg(long, default_value_t = 0)]
    port: u16,
    /// End with the parent process.
    #[arg(long, hide = true)]
    attached: bool,
}

pub(super) async fn run(given: Option<Vec<String>>, command: ProxyCommand) -> Result<ExitCode, Error> {
    let coordinators = command.cluster.resolve(given)?;
    let token = logins::token_for(&coordinators)?;
    let token =
        token.ok_or(Error::Usage("cannot start proxy: there is no login to this cluster; run `tidemill login`"))?;
    if command.attached {
        set_parent_process_death_signal(Some(Signal::KILL)).map_err(|error| Error::Proxy(error.into()))?;
    }
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, command.port)).await.map_err(Error::Proxy)?;
    let address = listener.local_addr().map_err(Error::Proxy)?;
    // A parent that ended before the signal was set has closed the pipe.
    if write(&format!("{COORDINATORS_VARIABLE}={address}\n"))? {
        Proxy::new(coordinators, &token).serve(listener).await;
    }
    Ok(ExitCode::SUCCESS)
}

/// Starts a proxy that lives as long as this process, even after `exec`. Returns its address.
pub(super) fn start_attached(coordinators: &[String]) -> Result<String, Error> {
    let mut proxy = Command::new("/proc/self/exe")
        .arg0("tidemill")
        .args(["proxy", "--attached", "--coordinators", &coordinators.join(",")])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        // Ctrl-C must not reach the proxy: the program may handle it and go on.
        .process_group(0)
        .spawn()
        .map_err(Error::Proxy)?;
    let line = proxy.stdout.take().and_then(|output| BufReader::new(output).lines().next()?.ok());
    let address = line.and_then(|line| Some(line.split_once('=')?.1.to_owned()));
    address.ok_or_else(|| Error::Proxy(io::Error::other("the proxy exited immediately")))
}
