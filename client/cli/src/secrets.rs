//! `tidemill secret`.

use std::io::IsTerminal;
use std::process::ExitCode;

use clap::Subcommand;

use super::connect::{CALL_TIMEOUT, target_client};
use super::error::Error;
use super::output::{print, warn};
use super::shared_arguments::ClusterOrDirArguments;
use tidemill_model::security::read_secret;

#[derive(Debug, Subcommand)]
pub(super) enum SecretCommand {
    /// Store standard input as a secret of your jobs. Running executors keep the previous value.
    #[command(after_help = "Example:\n  tidemill secret set db-password < password.txt")]
    Set {
        #[command(flatten)]
        target: ClusterOrDirArguments,
        /// The name that jobs pass to `env.secret`.
        name: String,
    },
    /// Remove one of your secrets.
    Remove {
        #[command(flatten)]
        target: ClusterOrDirArguments,
        /// The secret's name.
        name: String,
    },
    /// List the names of your secrets, one per line.
    List(ClusterOrDirArguments),
}

pub(super) async fn run(given: Option<Vec<String>>, command: SecretCommand) -> Result<ExitCode, Error> {
    let client =
        |target: ClusterOrDirArguments| target_client(target, given).map(|client| client.with_timeout(CALL_TIMEOUT));
    print(&match command {
        SecretCommand::Set { target, name } => {
            if std::io::stdin().is_terminal() {
                return Err(Error::Usage(
                    "cannot set secret: a terminal would show the value; pass it by a pipe or with < FILE",
                ));
            }
            let value =
                read_secret(std::io::stdin().lock()).map_err(|reason| Error::Input(std::io::Error::other(reason)))?;
            let client = client(target)?;
            // Checks first, so that the value never crosses the network in the clear.
            let status = client.security_status().await?;
            status.secured()?;
            if status.caller == tidemill_model::security::ANONYMOUS {
                return Err(Error::Usage(
                    "cannot set secret: the connection is not encrypted; run `tidemill login` first",
                ));
            }
            client.put_secret(name.clone(), value).await?;
            format!("stored secret {name} for the jobs of {}\n", status.caller)
        }
        SecretCommand::Remove { target, name } => {
            warn(&client(target)?.remove_secret(name.clone()).await?);
            format!("removed secret {name}\n")
        }
        SecretCommand::List(target) => client(target)?.secrets().await?.into_iter().map(|name| name + "\n").collect(),
    })
}
