//! `tidemill cluster members`, `add`, `remove`, `replace` and `transfer-leader`.

use std::process::ExitCode;

use super::connect::{CALL_TIMEOUT, target_client};
use super::error::Error;
use super::member_arguments::{AddCommand, MembersCommand, RemoveCommand, ReplaceCommand, TransferLeaderCommand};
use super::output::print;
use super::roster::ClusterProcesses;
use super::{json, text};
use tidemill_job_client::MembershipChanged;

pub(super) async fn members(before_command: Option<Vec<String>>, command: MembersCommand) -> Result<ExitCode, Error> {
    let roster =
        ClusterProcesses::read(&target_client(command.target, before_command)?.with_timeout(CALL_TIMEOUT)).await?;
    print(&if command.json { json::members(&roster) } else { text::members(&roster) })
}

pub(super) async fn add(before_command: Option<Vec<String>>, command: AddCommand) -> Result<ExitCode, Error> {
    let changed = target_client(command.target, before_command)?.add_member(&command.raft_address).await?;
    report(&changed, "is a voter now", command.json)
}

pub(super) async fn remove(before_command: Option<Vec<String>>, command: RemoveCommand) -> Result<ExitCode, Error> {
    let changed = target_client(command.target, before_command)?.remove_member(&command.member).await?;
    report(&changed, "is removed; stop its process", command.json)
}

pub(super) async fn replace(before_command: Option<Vec<String>>, command: ReplaceCommand) -> Result<ExitCode, Error> {
    let client = target_client(command.target, before_command)?;
    let changed = client.replace_member(&command.member, &command.raft_address).await?;
    report(&changed, &format!("has replaced {} as a voter", command.member), command.json)
}

pub(super) async fn transfer_leader(
    before_command: Option<Vec<String>>,
    command: TransferLeaderCommand,
) -> Result<ExitCode, Error> {
    let changed = target_client(command.target, before_command)?.transfer_leader(command.member.as_deref()).await?;
    report(&changed, "leads now", command.json)
}

fn report(changed: &MembershipChanged, what: &str, as_json: bool) -> Result<ExitCode, Error> {
    let MembershipChanged { node, name, .. } = changed;
    print(&if as_json { json::membership(changed) } else { format!("coordinator {name} (node {node}) {what}\n") })
}
