//! `tidemill quota set`, `remove` and `list`.

use std::process::ExitCode;

use clap::builder::BoolishValueParser;
use clap::{ArgGroup, Args, Subcommand};
use serde_json::json;
use tidemill_model::status::json::Quotas;

use super::connect::{CALL_TIMEOUT, target_client};
use super::error::Error;
use super::output::{print, warn};
use super::shared_arguments::ClusterOrDirArguments;
use super::text;
use tidemill_job_client::{JobClient, Priority, Quota, QuotaChange, QuotaDetails, QuotaUsage};

const UNLIMITED: &str = "unlimited";

#[derive(Debug, Subcommand)]
pub(super) enum QuotaCommand {
    /// Limit a user's jobs. Limits that are not given stay as they are.
    #[command(group(ArgGroup::new("limit").required(true).multiple(true)))]
    Set {
        #[command(flatten)]
        target: ClusterOrDirArguments,
        #[command(flatten)]
        holder: QuotaHolder,
        /// The slots of all active jobs together.
        #[arg(long, group = "limit", value_name = "N|unlimited", value_parser = parse_limit)]
        slots: Option<u32>,
        /// The number of active jobs, including those that wait for slots.
        #[arg(long, group = "limit", value_name = "N|unlimited", value_parser = parse_limit)]
        jobs: Option<u32>,
        /// The highest priority.
        #[arg(long, group = "limit", value_name = "low|normal|high")]
        priority: Option<Priority>,
        /// Whether a job with the restart strategy `none` keeps its slots against higher priorities.
        #[arg(long, group = "limit", value_name = "yes|no", value_parser = BoolishValueParser::new(), hide_possible_values = true)]
        keep_slots: Option<bool>,
    },
    /// Remove a user's own limits, so that the default quota applies.
    Remove {
        #[command(flatten)]
        target: ClusterOrDirArguments,
        #[command(flatten)]
        holder: QuotaHolder,
    },
    /// List the quotas in force, and how much of them is used.
    List {
        #[command(flatten)]
        target: ClusterOrDirArguments,
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
}

#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
pub(super) struct QuotaHolder {
    /// The user's name.
    user: Option<String>,
    /// The default quota, which applies to all users but administrators.
    #[arg(long)]
    default: bool,
}

fn parse_limit(text: &str) -> Result<u32, String> {
    if text.trim().eq_ignore_ascii_case(UNLIMITED) {
        return Ok(Quota::UNLIMITED);
    }
    text.trim().parse().map_err(|_| format!("write a whole number, or {UNLIMITED}"))
}

pub(super) async fn run(given: Option<Vec<String>>, command: QuotaCommand) -> Result<ExitCode, Error> {
    let client = |target| target_client(target, given).map(|client| client.with_timeout(CALL_TIMEOUT));
    match command {
        QuotaCommand::Set { target, holder, slots, jobs, priority, keep_slots } => {
            let mut change = QuotaChange::from(Quota { slots, jobs, priority });
            change.keeps_slots = keep_slots;
            let client = client(target)?;
            client.change_quota(holder.user.as_deref(), change).await?;
            show_changed(&client, holder.user).await
        }
        QuotaCommand::Remove { target, holder } => {
            let client = client(target)?;
            client.set_quota(holder.user.as_deref(), None).await?;
            show_changed(&client, holder.user).await
        }
        QuotaCommand::List { target, json: true } => {
            print(&format!("{}\n", json!(Quotas::from(client(target)?.quota_details().await?))))
        }
        QuotaCommand::List { target, json: false } => print(&table(&client(target)?.quota_details().await?)),
    }
}

async fn show_changed(client: &JobClient, user: Option<String>) -> Result<ExitCode, Error> {
    let mut usages = client.quota_details().await?;
    usages.retain(|details| user.is_none() || details.usage.user == user);
    let warnings: Vec<String> = usages.iter().filter_map(|details| excess(&details.usage)).collect();
    warn(&warnings);
    print(&table(&usages))
}

fn excess(usage: &QuotaUsage) -> Option<String> {
    let exceeds = |used: u32, limit: Option<u32>| limit.is_some_and(|limit| used > limit);
    let is_over = exceeds(usage.slots, usage.quota.slots) || exceeds(usage.jobs, usage.quota.jobs);
    let user = usage.user.as_ref().filter(|_| is_over)?;
    Some(format!("the jobs of {user} exceed the quota; they keep running, but none can be added or grow"))
}

fn table(usages: &[QuotaDetails]) -> String {
    if usages.is_empty() {
        return "no quotas: only the jobs of a secured cluster have owners\n".to_owned();
    }
    let row = |details: &QuotaDetails| {
        let usage = &details.usage;
        let share = |used: u32, limit: Option<u32>| {
            let limit = limit.map_or(UNLIMITED.to_owned(), |limit| limit.to_string());
            if usage.user.is_some() { format!("{used} of {limit}") } else { limit }
        };
        vec![
            usage.user.clone().unwrap_or_else(|| "(default)".to_owned()),
            share(usage.slots, usage.quota.slots),
            share(usage.jobs, usage.quota.jobs),
            usage.quota.priority.unwrap_or(Priority::High).to_string(),
            if details.keeps_slots == Some(false) { "no" } else { "yes" }.to_owned(),
        ]
    };
    text::table(&["USER", "SLOTS", "JOBS", "HIGHEST PRIORITY", "KEEPS SLOTS"], usages.iter().map(row))
}
