//! Arguments of the membership commands.

use clap::Args;

use super::shared_arguments::ClusterOrDirArguments;

/// Arguments of `cluster members`.
#[derive(Debug, Args)]
pub(super) struct MembersCommand {
    #[command(flatten)]
    pub(super) target: ClusterOrDirArguments,
    /// Print JSON.
    #[arg(long)]
    pub(super) json: bool,
}

/// Arguments of `cluster add`.
#[derive(Debug, Args)]
pub(super) struct AddCommand {
    #[command(flatten)]
    pub(super) target: ClusterOrDirArguments,
    /// The Raft address of the waiting coordinator.
    #[arg(value_name = "HOST:PORT")]
    pub(super) raft_address: String,
    /// Print JSON.
    #[arg(long)]
    pub(super) json: bool,
}

/// Arguments of `cluster remove`.
#[derive(Debug, Args)]
pub(super) struct RemoveCommand {
    #[command(flatten)]
    pub(super) target: ClusterOrDirArguments,
    /// Name or node id of the coordinator, as shown by `tidemill cluster members`.
    #[arg(value_name = "MEMBER")]
    pub(super) member: String,
    /// Print JSON.
    #[arg(long)]
    pub(super) json: bool,
}

/// Arguments of `cluster replace`.
#[derive(Debug, Args)]
pub(super) struct ReplaceCommand {
    #[command(flatten)]
    pub(super) target: ClusterOrDirArguments,
    /// Name or node id of the coordinator to replace.
    #[arg(value_name = "MEMBER")]
    pub(super) member: String,
    /// The Raft address of the waiting coordinator.
    #[arg(value_name = "HOST:PORT")]
    pub(super) raft_address: String,
    /// Print JSON.
    #[arg(long)]
    pub(super) json: bool,
}

/// Arguments of `cluster transfer-leader`.
#[derive(Debug, Args)]
pub(super) struct TransferLeaderCommand {
    #[command(flatten)]
    pub(super) target: ClusterOrDirArguments,
    /// Name or node id of the new leader [default: the most up-to-date voter].
    #[arg(value_name = "MEMBER")]
    pub(super) member: Option<String>,
    /// Print JSON.
    #[arg(long)]
    pub(super) json: bool,
}
