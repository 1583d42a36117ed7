//! `tidemill audit`.

use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use serde_json::Value;
use tidemill_model::config::parse_duration;
use tidemill_model::time::Timestamp;
use tidemill_model::visible::visible;

use super::connect::{CALL_TIMEOUT, target_client};
use super::error::Error;
use super::output::print;
use super::shared_arguments::ClusterOrDirArguments;
use super::text;

#[derive(Debug, Args)]
pub(super) struct AuditCommand {
    #[command(flatten)]
    target: ClusterOrDirArguments,
    /// How far to look back, such as 30min, 1h or 7d.
    #[arg(long, value_name = "TIME", default_value = "1d", value_parser = parse_duration)]
    since: Duration,
    /// Print one JSON object per line.
    #[arg(long)]
    json: bool,
}

pub(super) async fn run(given: Option<Vec<String>>, command: AuditCommand) -> Result<ExitCode, Error> {
    let (lines, gaps) = target_client(command.target, given)?.with_timeout(CALL_TIMEOUT).audit(command.since).await?;
    for gap in gaps {
        eprintln!("warning: {}", visible(&gap));
    }
    if command.json {
        return print(&lines.into_iter().map(|line| line + "\n").collect::<String>());
    }
    let row = |line: &String| {
        let line: Value = serde_json::from_str(line).unwrap_or_default();
        let [caller, address, action, subject, outcome] =
            ["caller", "address", "action", "subject", "outcome"].map(|key| line[key].as_str().unwrap_or_default());
        let time = text::moment(Timestamp(line["time_ms"].as_u64().unwrap_or(0)));
        vec![
            time,
            caller.to_owned(),
            address.to_owned(),
            format!("{action} {subject}").trim_end().to_owned() + ": " + outcome,
        ]
    };
    print(&text::table(&["TIME", "CALLER", "FROM", "REQUEST"], lines.iter().map(row)))
}
