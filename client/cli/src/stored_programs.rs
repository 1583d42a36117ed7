//! `tidemill program`.

use std::process::ExitCode;

use clap::Subcommand;
use tidemill_model::status::json::Programs;

use super::connect::{CALL_TIMEOUT, target_client};
use super::error::Error;
use super::output::print;
use super::shared_arguments::ClusterOrDirArguments;
use super::text::{moment, size, table};
use tidemill_job_client::{self as job_client, JobClient, StoredProgram, StoredPrograms};

#[derive(Debug, Subcommand)]
pub(super) enum StoredProgramCommand {
    /// List the uploaded programs, the least recently used first.
    List {
        #[command(flatten)]
        target: ClusterOrDirArguments,
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// Delete programs that no active job needs. A later submission uploads them again.
    #[command(after_help = "Example:\n  tidemill program delete --unused")]
    Delete {
        #[command(flatten)]
        target: ClusterOrDirArguments,
        /// A program's id, or its beginning.
        #[arg(required_unless_present = "unused", conflicts_with = "unused")]
        id: Option<String>,
        /// Delete all programs that no active job needs.
        #[arg(long)]
        unused: bool,
    },
}

pub(super) async fn run(given: Option<Vec<String>>, command: StoredProgramCommand) -> Result<ExitCode, Error> {
    let client = |target| target_client(target, given).map(|client| client.with_timeout(CALL_TIMEOUT));
    print(&match command {
        StoredProgramCommand::List { target, json } => {
            let stored = client(target)?.programs().await?;
            if json { super::json::line(&Programs::from(stored)) } else { as_text(&stored) }
        }
        StoredProgramCommand::Delete { target, id, unused: _ } => delete(&client(target)?, id).await?,
    })
}

/// Without an id, deletes all unused programs.
async fn delete(client: &JobClient, id: Option<String>) -> Result<String, job_client::Error> {
    let mut chosen = client.programs().await?;
    if let Some(id) = id {
        let beginning = id.trim().to_ascii_lowercase();
        chosen.programs.retain(|program| !beginning.is_empty() && program.id.to_string().starts_with(&beginning));
        let count = chosen.programs.len();
        if count != 1 {
            let found =
                if count == 0 { "no program has this id".to_owned() } else { format!("{count} ids begin with it") };
            let reason = format!("cannot delete program {id:?}: {found}; see `tidemill program list`");
            return Err(job_client::Error::NotFound(reason));
        }
    } else {
        chosen.programs.retain(|program| program.needed_by.is_empty());
    }
    for program in &chosen.programs {
        client.delete_program(program.id).await?;
    }
    let noun = if chosen.programs.len() == 1 { "program" } else { "programs" };
    Ok(format!("deleted {} {noun}, {}\n", chosen.programs.len(), size(chosen.size_bytes())))
}

fn jobs(program: &StoredProgram) -> Vec<String> {
    program.needed_by.iter().map(ToString::to_string).collect()
}

fn as_text(stored: &StoredPrograms) -> String {
    let or_dash = |text: String| if text.is_empty() { "-".to_owned() } else { text };
    let row = |program: &StoredProgram| {
        let id = format!("{:.12}", program.id.to_string());
        vec![
            id,
            or_dash(program.name.clone()),
            size(program.size_bytes),
            moment(program.last_used),
            or_dash(jobs(program).join(" ")),
        ]
    };
    let rows = table(&["PROGRAM", "NAME", "SIZE", "LAST USED (UTC)", "NEEDED BY"], stored.programs.iter().map(row));
    format!("{rows}\n{} of a budget of {} (blob.total-size)\n", size(stored.size_bytes()), size(stored.budget_bytes))
}
