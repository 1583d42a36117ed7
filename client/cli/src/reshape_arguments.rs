//! Arguments of `rescale` and `upgrade`.

use std::num::NonZeroU32;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use tidemill_model::config::parse_duration;

use super::job_name::JobNameOrId;
use super::shared_arguments::{ClusterArguments, positive};

/// The arguments that do not apply to the autoscaler.
const SINGLE_CHANGE: [&str; 4] = ["parallelism", "cancel", "timeout", "detached"];

/// Arguments that `rescale` and `upgrade` share.
#[derive(Debug, Args)]
pub(super) struct ReshapeArguments {
    #[command(flatten)]
    pub(super) cluster: ClusterArguments,
    /// Job name, id or id prefix.
    #[arg(value_name = "JOB")]
    pub(super) job: JobNameOrId,
    /// Time after which the cluster gives the change up [default: 1h].
    #[arg(long, value_name = "TIME", value_parser = parse_duration, conflicts_with = "cancel")]
    pub(super) timeout: Option<Duration>,
    /// Return when the request is accepted.
    #[arg(short, long)]
    pub(super) detached: bool,
    /// Withdraw the rescale or upgrade that is under way.
    #[arg(long)]
    pub(super) cancel: bool,
    /// Print JSON.
    #[arg(long)]
    pub(super) json: bool,
}

/// Arguments of `rescale`.
#[derive(Debug, Args)]
#[command(after_help = "\
The job needs checkpoints. It retains its id and state, and repeats no record. Exit code 1 means that the change was \
refused, abandoned or rolled back. Ctrl-C ends this command, but not the change.

Examples:
  tidemill rescale orders -p 8
  tidemill rescale orders --min 2 --max 16
  tidemill rescale orders --fixed
  tidemill rescale orders --cancel")]
pub(super) struct RescaleCommand {
    #[command(flatten)]
    pub(super) shared: ReshapeArguments,
    /// The parallelism of operators that do not set their own; turns the autoscaler off.
    #[arg(short, long, value_name = "N", value_parser = positive)]
    #[arg(required_unless_present_any = ["cancel", "min", "max", "fixed"], conflicts_with = "cancel")]
    pub(super) parallelism: Option<NonZeroU32>,
    /// Turn the autoscaler on, with this lowest parallelism.
    #[arg(long, value_name = "N", value_parser = positive, requires = "max", conflicts_with_all = SINGLE_CHANGE)]
    pub(super) min: Option<NonZeroU32>,
    /// The autoscaler's highest parallelism.
    #[arg(long, value_name = "N", value_parser = positive, requires = "min", conflicts_with_all = SINGLE_CHANGE)]
    pub(super) max: Option<NonZeroU32>,
    /// Time for which the job must be overloaded before it grows [default: 30s].
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    #[arg(requires = "min", conflicts_with_all = SINGLE_CHANGE)]
    pub(super) grow_after: Option<Duration>,
    /// Time for which the job must be underused before it shrinks [default: 10min].
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    #[arg(requires = "min", conflicts_with_all = SINGLE_CHANGE)]
    pub(super) shrink_after: Option<Duration>,
    /// Turn the autoscaler off, and retain the parallelism.
    #[arg(long, conflicts_with_all = SINGLE_CHANGE, conflicts_with_all = ["min", "max", "grow_after", "shrink_after"])]
    pub(super) fixed: bool,
}

/// Arguments of `upgrade`.
#[derive(Debug, Args)]
#[command(after_help = "\
The job needs checkpoints. It retains its id and state, and all arguments and options that you do not give. Variables \
that start with TIDEMILL_JOB_ are passed on. A task manager first tries the program on the job's state. Exit code 1 \
means that the change was refused, abandoned or rolled back. Ctrl-C ends this command, but not the change.

Examples:
  tidemill upgrade orders ./orders
  tidemill upgrade orders ./orders -p 8 -- --threshold 20
  tidemill upgrade orders -D execution.checkpointing.interval=10s
  tidemill upgrade totals totals.sql
  tidemill upgrade orders --back")]
pub(super) struct UpgradeCommand {
    #[command(flatten)]
    pub(super) shared: ReshapeArguments,
    /// The path of the new program, or of a script that ends in .sql [default: the job's program].
    #[arg(value_name = "PROGRAM", conflicts_with_all = ["back", "cancel"])]
    pub(super) program: Option<PathBuf>,
    /// The parallelism of operators that do not set their own.
    #[arg(short, long, value_name = "N", value_parser = positive, conflicts_with_all = ["back", "cancel"])]
    pub(super) parallelism: Option<NonZeroU32>,
    /// An option of the job; may be given several times.
    #[arg(short = 'D', value_name = "KEY=VALUE", conflicts_with_all = ["back", "cancel"])]
    pub(super) settings: Vec<String>,
    /// An environment variable for the job's processes, with this shell's value by default; may be given several times.
    #[arg(long = "env", value_name = "NAME[=VALUE]", conflicts_with_all = ["back", "cancel"])]
    pub(super) variables: Vec<String>,
    /// Return to the program, arguments and options from before the last upgrade.
    #[arg(long, conflicts_with = "cancel")]
    pub(super) back: bool,
    /// Discard the state of operators that the program no longer has.
    #[arg(long, conflicts_with = "cancel")]
    pub(super) allow_non_restored_state: bool,
    /// Let an edited script add aggregates, stored columns and INSERTs, which lack the earlier rows.
    #[arg(long, requires = "program", conflicts_with_all = ["back", "cancel"])]
    pub(super) accept_partial: bool,
    /// Time in which a fatal failure still rolls back, if the state's types are unchanged [default: 5min].
    #[arg(long, value_name = "TIME", value_parser = parse_duration, conflicts_with = "cancel")]
    pub(super) trial: Option<Duration>,
    /// The program's own arguments, which replace the old ones; a bare `--` removes them.
    #[arg(last = true, value_name = "ARGS", conflicts_with_all = ["back", "cancel"])]
    pub(super) arguments: Vec<String>,
}
