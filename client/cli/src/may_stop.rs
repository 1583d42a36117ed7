//! `tidemill cluster may-stop`: tells whether the quorum and the jobs survive the stop of a process, a host or a zone.

use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use futures::{StreamExt, TryStreamExt, stream};
use serde_json::json;
use tidemill_model::config::bare_host;
use tidemill_model::execution::ExecutionState;
use tidemill_model::id::JobId;
use tidemill_model::status::json::Zone;

use super::connect::{CALL_TIMEOUT, target_client};
use super::error::Error;
use super::output::print;
use super::quorum::{RemainingVoter, lost_quorum};
use super::roster::ClusterProcesses;
use super::shared_arguments::ClusterOrDirArguments;
use super::text::visible_lines;
use super::zones;
use tidemill_job_client::{
    self as job_client, JobClient, JobDetails, MemberStatus, NodeStatus, TaskManagerStatus, ZoneStatus,
};
use tidemill_job_client::{cli, clock};

const POLL: Duration = Duration::from_millis(500);

const CATCH_UP_MAX: Duration = Duration::from_secs(2);

/// A process that has been silent for longer does not count as remaining.
const SILENCE_MAX: Duration = Duration::from_secs(3);

#[derive(Debug, Args)]
#[command(after_help = "\
A coordinator may stop if the other voters form a quorum that has caught up, is connected, and has working \
disks. A task manager may stop if it is empty. With taskmanager.drain-timeout, it may also stop if its jobs have a \
checkpoint and free slots elsewhere. For a zone, a further line says what its sudden loss would stop.

Exit code 0 means yes, 1 no, and 3 that the cluster has no leader. The answer reserves nothing: stop one process at a time.

Example:
  tidemill cluster may-stop c2 --wait && ssh c2 systemctl restart tidemill-coordinator")]
pub(super) struct MayStopCommand {
    #[command(flatten)]
    target: ClusterOrDirArguments,
    /// A coordinator or task manager by name or id, or a host or zone with all its processes.
    name: String,
    /// Wait until the answer is yes.
    #[arg(long)]
    wait: bool,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

pub(super) async fn run(before_command: Option<Vec<String>>, command: MayStopCommand) -> Result<ExitCode, Error> {
    let MayStopCommand { target, name, wait, json } = command;
    let client = target_client(target, before_command)?.with_timeout(CALL_TIMEOUT);
    let mut waited = clock::now();
    let mut told = Vec::new();
    let StopVerdict { reasons, zone } = loop {
        let reasons = match judge(&client, &name).await {
            Ok(verdict) if verdict.reasons.is_empty() || !wait => break verdict,
            Ok(verdict) => Some(verdict.reasons),
            Err(error) if wait && error.retryable() => Some(vec![error.to_string()]),
            // A new leader does not know the task managers at once.
            Err(job_client::Error::NotFound(_)) if wait && clock::now() < waited + CALL_TIMEOUT => None,
            Err(error) => return Err(error.into()),
        };
        if let Some(reasons) = reasons {
            let new = reasons.iter().filter(|reason| !told.contains(*reason));
            new.for_each(|reason| eprintln!("waiting: {}", visible_lines(reason)));
            told = reasons;
            waited = clock::now();
        }
        tokio::time::sleep(POLL).await;
    };
    let loss = zone.as_ref().map(zones::loss).unwrap_or_default();
    let zone = zone.map(Zone::from);
    print(&match (json, reasons.is_empty()) {
        (true, may_stop) => format!("{}\n", json!({ "may_stop": may_stop, "reasons": reasons, "zone": zone })),
        (false, true) => format!("{name} may stop\n{loss}"),
        (false, false) => format!("{name} must not stop:\n  {}\n{loss}", reasons.join("\n  ")),
    })?;
    Ok(if reasons.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

struct StopVerdict {
    /// Empty if the stop is harmless.
    reasons: Vec<String>,
    /// `None` unless a zone has the name.
    zone: Option<ZoneStatus>,
}

async fn judge(client: &JobClient, name: &str) -> Result<StopVerdict, job_client::Error> {
    let active = cli::active_jobs(client).await?;
    let jobs: Vec<JobDetails> =
        stream::iter(active).map(|job| client.get_job(job.id)).buffered(16).try_collect().await?;
    let committed = await_followers(client).await?;
    let roster = ClusterProcesses::read(client).await?;
    let zone = roster.zones.iter().find(|zone| zone.name == name.trim().to_lowercase());
    let is_named = |names: [String; 2], address: &str, machine: &str| {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| bare_host(host));
        let is_host = |host: &str| !host.is_empty() && host.eq_ignore_ascii_case(bare_host(name));
        names.iter().any(|own| own == name) || address == name || is_host(host) || is_host(machine)
    };
    let (members, other_members): (Vec<_>, Vec<_>) = roster.members.iter().partition(|member| {
        let MemberStatus { node, .. } = member;
        zone.is_some_and(|zone| zone.coordinators.contains(&node.name))
            || is_named([node.name.clone(), node.id.to_string()], &node.raft_address, &roster.health(member).host_name)
    });
    let (workers, other_workers): (Vec<_>, Vec<_>) = roster.task_managers.iter().partition(|one| {
        let machine = roster.installation(one).map_or("", |installation| &installation.host_name);
        zone.is_some_and(|zone| zone.task_managers.contains(&one.name.0))
            || is_named([one.name.0.clone(), one.id.to_string()], &one.data_address, machine)
    });

    let mut reasons: Vec<String> = jobs.iter().filter_map(|job| unregistered_host(&roster, job)).collect();
    if members.is_empty() && workers.is_empty() && reasons.is_empty() {
        let unknown =
            format!("cannot find {name:?}: no member, host or zone has this name; see `tidemill cluster status`");
        return Err(job_client::Error::NotFound(unknown));
    }
    if members.iter().any(|member| member.node.voter) {
        let remaining =
            other_members.iter().filter(|member| member.node.voter).map(|member| voter(&roster, member, committed));
        let voters = roster.members.iter().filter(|member| member.node.voter).count();
        reasons.extend(lost_quorum(voters, &remaining.collect::<Vec<_>>()));
    }
    reasons.extend(workers.iter().flat_map(|worker| lost_work(&roster, worker, &jobs)));
    let used: u32 = workers.iter().map(|worker| worker.slots.saturating_sub(worker.free_slots)).sum();
    let moved: Vec<JobId> = workers.iter().flat_map(|worker| worker.jobs.clone()).collect();
    let unfit = if moved.is_empty() { Vec::new() } else { cli::unfit_task_managers(client, &moved).await? };
    let fit: Vec<_> = other_workers.iter().copied().filter(|worker| !unfit.contains(&worker.name.0)).collect();
    let free = usable_slots(&roster, &fit, &moved);
    if used > free {
        let place = if free < usable_slots(&roster, &other_workers, &moved) {
            "on machines that pass the checks of their storage"
        } else if free < usable_slots(&roster, &fit, &[]) {
            "on machines that can run their programs"
        } else {
            "elsewhere"
        };
        reasons.push(format!("its jobs need {used} slots, and {free} are free {place}; add a task manager"));
    }
    Ok(StopVerdict { reasons, zone: zone.cloned() })
}

/// Gives the voters time to store the entries that are committed now, and returns the last such index.
async fn await_followers(client: &JobClient) -> Result<u64, job_client::Error> {
    let deadline = clock::now() + CATCH_UP_MAX;
    let mut status = client.leader_status().await?;
    let committed = status.committed_index;
    while status.nodes.iter().any(|node| node.voter && !has_stored(node, committed)) && clock::now() < deadline {
        tokio::time::sleep(POLL / 5).await;
        status = client.leader_status().await?;
    }
    Ok(committed)
}

fn has_stored(node: &NodeStatus, index: u64) -> bool {
    node.leader || node.matched_index >= Some(index)
}

/// Finds tasks on a task manager that the leader does not list yet. The name in question could stand for it.
fn unregistered_host(roster: &ClusterProcesses, job: &JobDetails) -> Option<String> {
    let live = job.attempts.iter().filter(|attempt| !matches!(attempt.report.state, ExecutionState::Terminal(_)));
    let mut hosts = live.filter_map(|attempt| attempt.task_manager.as_ref());
    let host = hosts.find(|host| roster.task_managers.iter().all(|known| known.name != **host))?;
    Some(format!("job {} has tasks on {host}, which has not reported to the leader", job.id))
}

/// Counts the free slots of the task managers that take new work, and can run all of `jobs`.
fn usable_slots(roster: &ClusterProcesses, workers: &[&TaskManagerStatus], jobs: &[JobId]) -> u32 {
    let available = workers.iter().filter(|worker| !worker.draining && worker.heartbeat_age < SILENCE_MAX);
    let usable = available.filter(|worker| jobs.iter().all(|job| roster.can_run(worker, *job)));
    usable.map(|worker| worker.free_slots).sum()
}

fn voter(roster: &ClusterProcesses, member: &MemberStatus, committed: u64) -> RemainingVoter {
    let is_current = roster.member_release(member).is_some()
        && has_stored(&member.node, committed)
        && (member.node.leader || member.node.answered.is_some_and(|ago| ago < SILENCE_MAX));
    RemainingVoter { name: member.node.name.clone(), is_current, health: roster.health(member) }
}

fn lost_work(roster: &ClusterProcesses, worker: &TaskManagerStatus, jobs: &[JobDetails]) -> Vec<String> {
    let has_checkpoint = |id| jobs.iter().any(|job| job.id == id && job.latest_checkpoint.is_some());
    let unsaved = worker.jobs.iter().filter(|job| !has_checkpoint(**job));
    let mut reasons: Vec<String> =
        unsaved.map(|job| format!("job {job} has no checkpoint, and would start over")).collect();
    if !worker.jobs.is_empty() && !roster.installation(worker).is_some_and(|it| it.drains_on_stop) {
        let name = &worker.name;
        reasons.push(format!("the tasks on {name} would fail; run `tidemill taskmanager drain {name} --wait`"));
    }
    reasons
}
