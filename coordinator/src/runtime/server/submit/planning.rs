//! Has a task manager run a program until it has built a new job.
//!
//! Nothing is replicated. A task manager ends its planners when it meets a new leader, and the caller repeats the
//! request there. A failure of the machine leads to the next task manager, and a failure of the program to a refusal.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tidemill_model::arguments::Arguments;
use tidemill_model::config::{Configuration, EXECUTOR_MEMORY_LIMIT, Scope};
use tidemill_model::execution::TaskManagerLocation;
use tidemill_model::id::{AttemptNumber, JobId, TaskManagerId};
use tidemill_model::job::{ArtifactProgram, JobSettings, JobSpec, Program};
use tidemill_model::job_graph::JobGraph;
use tidemill_model::job_request::RequestRefusal;
use tidemill_model::protocol::{JobPlan, Preparation, PreparationOutcome, TaskManagerCommand};
use tokio::time::sleep;
use uuid::Uuid;

use crate::runtime::leader::LeaderHandle;
use crate::runtime::server::membership::installations::platform;
use crate::runtime::server::membership::processes::program_platform;
use crate::runtime::server::node::Node;
use crate::runtime::spawn::spawn;

/// Time in which the task managers register with a new leader.
const REGISTRATION: Duration = Duration::from_secs(3);

/// Interval between looks at a task manager's session.
const LOOK: Duration = Duration::from_millis(20);

/// The task managers on which a request may fail before it is refused.
const HOSTS_MAX: usize = 3;

/// Ends a planner when its request ends or is dropped.
struct PlannerGuard {
    node: Arc<Node>,
    handle: LeaderHandle,
    id: JobId,
    host: TaskManagerId,
}

impl Drop for PlannerGuard {
    fn drop(&mut self) {
        let Self { id, host, .. } = *self;
        self.node.planners.remove(id);
        let handle = self.handle.clone();
        if tokio::runtime::Handle::try_current().is_ok() {
            spawn("dismiss-planner", async move { handle.send(host, TaskManagerCommand::Dismiss { job: id }).await });
        }
    }
}

/// Plans `program` with the secrets of `user`.
pub(crate) async fn plan(
    node: &Arc<Node>,
    handle: &LeaderHandle,
    program: &ArtifactProgram,
    user: &str,
) -> Result<JobPlan, RequestRefusal> {
    let _permit = node.planners.permit(user, program.artifact).await;
    let mut failed = BTreeSet::new();
    let mut reason = "no task manager that can run the program is connected; start one".to_owned();
    while failed.len() < HOSTS_MAX {
        let Some(host) = choose_host(node, handle, program, &failed).await else { break };
        failed.insert(host.id);
        let name = host.name.clone();
        reason = match plan_on(node, handle, host, program, user).await {
            Some(PreparationOutcome::Planned(plan)) => return Ok(*plan),
            Some(PreparationOutcome::Failed(failure)) if !failure.kind.recoverable() => {
                return Err(RequestRefusal::Unplanned(format!("cannot plan the job on {name}: {}", failure.message)));
            }
            Some(PreparationOutcome::Failed(failure)) => format!("task manager {name} has failed: {}", failure.message),
            Some(_) | None => format!("task manager {name} has disconnected; try again"),
        };
    }
    Err(RequestRefusal::Busy(format!("cannot plan the job: {reason}")))
}

/// Prefers a healthy task manager that stays, and then the one with the fewest planners.
async fn choose_host(
    node: &Node,
    handle: &LeaderHandle,
    program: &ArtifactProgram,
    failed: &BTreeSet<TaskManagerId>,
) -> Option<TaskManagerLocation> {
    let needed = program_platform(node, program.artifact).await;
    loop {
        let mut able = node.installations.list();
        able.retain(|(_, it)| needed.as_ref().is_none_or(|needed| platform(it.clone()).runs(needed)));
        let able: BTreeSet<String> = able.into_iter().map(|(name, _)| name).collect();
        let mut hosts = handle.task_managers().await;
        hosts.retain(|host| able.contains(&host.location.name.0) && !failed.contains(&host.location.id));
        let late_after = 2 * node.settings().leader.heartbeat_interval;
        hosts.sort_by_cached_key(|host| {
            let is_sick = host.health.failures().any(|(subject, _)| subject.is_storage());
            (host.heartbeat_age > late_after, is_sick, host.draining, node.planners.count_on(host.location.id))
        });
        for host in hosts {
            if handle.session(host.location.id).await.is_some() {
                return Some(host.location);
            }
        }
        if handle.lasts() > REGISTRATION {
            return None;
        }
        sleep(LOOK).await;
    }
}

/// Reads `executor.memory.limit` from the cluster's defaults and the request. The program reports a wrong value.
fn memory_limit(program: &ArtifactProgram) -> Option<u64> {
    let mut options: Vec<String> = program.cluster_defaults().map(str::to_owned).collect();
    options.extend(Arguments::parse(program.args.clone()).ok()?.overrides);
    options.retain(|option| option.starts_with(EXECUTOR_MEMORY_LIMIT.key()));
    Configuration::parse(Scope::Job, [], &options).ok()?.get(&EXECUTOR_MEMORY_LIMIT)
}

/// Returns `None` if the task manager's session ends first.
async fn plan_on(
    node: &Arc<Node>,
    handle: &LeaderHandle,
    host: TaskManagerLocation,
    program: &ArtifactProgram,
    user: &str,
) -> Option<PreparationOutcome> {
    let id = JobId(Uuid::now_v7());
    let planner = PlannerGuard { node: Arc::clone(node), handle: handle.clone(), id, host: host.id };
    let outcome = node.planners.add(id, host, user.to_owned());
    let session = handle.session(planner.host).await?;
    let spec = JobSpec {
        id,
        name: program.name.clone(),
        graph: JobGraph::default(),
        program: Program::Artifact(program.clone()),
        settings: JobSettings { executor_memory_bytes: memory_limit(program), ..JobSettings::default() },
    };
    let new_job_timeout = Some(node.settings().planning.timeout);
    let preparation = Preparation { serial: 0, spec, attempt: AttemptNumber(0), schedule: None, new_job_timeout };
    handle.send(planner.host, TaskManagerCommand::Prepare(Box::new(preparation))).await;
    let session_ends = async {
        while handle.session(planner.host).await == Some(session) {
            sleep(LOOK).await;
        }
    };
    tokio::select! {
        biased;
        outcome = outcome => outcome.ok(),
        () = session_ends => None,
    }
}
