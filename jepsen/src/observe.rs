//! Samples the running cluster: coordinator status, job status and live processes.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tidemill::job_client::{ClusterStatus, JobDetails};
use tidemill_model::id::JobId;

use crate::clock;
use crate::cluster::Cluster;
use crate::host::{Host, Role};
use crate::process::procfs;
use crate::record::{ExecutorsSample, JobSample, LoadSample, Run, StatusSample};
use crate::workload::PhaseAndStopSignal;

const STATUS_PACE: Duration = Duration::from_millis(150);
const JOB_PACE: Duration = Duration::from_millis(300);
const PROCESS_PACE: Duration = Duration::from_millis(50);

#[derive(Debug, Clone, Default)]
pub struct SampleCollector {
    looks: Arc<Mutex<ClusterSamples>>,
}

#[derive(Debug, Default)]
struct ClusterSamples {
    statuses: Vec<StatusSample>,
    jobs: Vec<JobSample>,
    executors: Vec<ExecutorsSample>,
    loads: Vec<LoadSample>,
}

impl SampleCollector {
    fn with<T>(&self, change: impl FnOnce(&mut ClusterSamples) -> T) -> T {
        change(&mut self.looks.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Moves all samples into a run's record, in time order.
    pub fn move_into(&self, run: &mut Run) {
        self.with(|looks| {
            looks.statuses.sort_by_key(|look| look.at);
            run.statuses.append(&mut looks.statuses);
            run.jobs.append(&mut looks.jobs);
            run.executors.append(&mut looks.executors);
            run.loads.append(&mut looks.loads);
        });
    }
}

/// Spawns tasks that sample the coordinators and the streaming job, if any, until the stage is over. `slowdown`
/// stretches their pauses.
pub fn watch_cluster(
    cluster: &Cluster,
    job: Option<JobId>,
    stage: &PhaseAndStopSignal,
    seen: &SampleCollector,
    slowdown: u32,
) {
    for (host, address) in cluster.addresses() {
        let stage = stage.clone();
        let seen = seen.clone();
        let client = cluster.client_of(vec![address]);
        cluster.clients.spawn(async move {
            while !stage.is_over() {
                for (_, answer) in client.cluster_status().await {
                    if let Ok(status) = answer {
                        let look = status_look(host, &status, job);
                        seen.with(|looks| looks.statuses.push(look));
                    }
                }
                tokio::time::sleep(STATUS_PACE * slowdown).await;
            }
        });
    }
    let Some(job) = job else { return };
    let client = cluster.client(Duration::ZERO);
    let stage = stage.clone();
    let seen = seen.clone();
    cluster.clients.spawn(async move {
        while !stage.is_over() {
            if let Ok(details) = client.get_job(job).await {
                seen.with(|looks| looks.jobs.push(job_look(&details)));
            }
            tokio::time::sleep(JOB_PACE * slowdown).await;
        }
    });
}

fn status_look(node: Host, status: &ClusterStatus, job: Option<JobId>) -> StatusSample {
    let of_job = status.takeovers.iter().filter(|takeover| Some(takeover.job) == job);
    StatusSample {
        at: clock::now(),
        node,
        leader: status.leader().and_then(|leader| leader.name.parse().ok()),
        epoch: status.epoch.map(|epoch| epoch.0),
        applied: status.applied_index,
        checksum: status.state_checksum,
        takeovers: of_job
            .map(|takeover| (takeover.epoch.0, takeover.tasks_adopted, takeover.tasks_restarted))
            .collect(),
    }
}

fn job_look(details: &JobDetails) -> JobSample {
    let attempt = |attempt: &tidemill::job_client::AttemptDetails| {
        let state = attempt.report.state.name().to_owned();
        (attempt.report.attempt.to_string(), state, attempt.process_id)
    };
    JobSample {
        at: clock::now(),
        status: details.status.name().to_owned(),
        attempts: details.attempts.iter().map(attempt).collect(),
        restarts: details.restarts,
    }
}

/// A thread that samples the task managers and their child processes until dropped.
#[derive(Debug)]
pub struct ProcessSampler {
    over: Arc<AtomicBool>,
    thread: Option<std::thread::JoinHandle<()>>,
}

impl ProcessSampler {
    /// Starts sampling. Tracks only the task manager processes that exist now.
    pub fn start(cluster: &Cluster, seen: &SampleCollector) -> Self {
        let process = |host: Host| cluster.process(host).map(|process| (host, process.id));
        let agents: Vec<(Host, u32)> = cluster.hosts(Role::TaskManager).into_iter().filter_map(process).collect();
        let over = Arc::new(AtomicBool::new(false));
        let ended = over.clone();
        let seen = seen.clone();
        let thread = std::thread::spawn(move || {
            let mut last: BTreeMap<Host, ExecutorsSample> = BTreeMap::new();
            let processors =
                std::thread::available_parallelism().map_or(1, |count| u32::try_from(count.get()).unwrap_or(1));
            while !ended.load(Ordering::Relaxed) {
                if let Some(runnable) = procfs::runnable() {
                    let look = LoadSample { at: clock::now(), runnable, processors };
                    seen.with(|looks| looks.loads.push(look));
                }
                for look in look(&agents) {
                    let known = last.get(&look.host);
                    let same = known.is_some_and(|known| {
                        (&known.task_manager, &known.executors) == (&look.task_manager, &look.executors)
                    });
                    if !same {
                        last.insert(look.host, look.clone());
                        seen.with(|looks| looks.executors.push(look));
                    }
                }
                clock::pause(PROCESS_PACE);
            }
        });
        Self { over, thread: Some(thread) }
    }
}

impl Drop for ProcessSampler {
    fn drop(&mut self) {
        self.over.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            // The thread only observes, and any panic has already been printed.
            drop(thread.join());
        }
    }
}

fn look(agents: &[(Host, u32)]) -> Vec<ExecutorsSample> {
    let living = procfs::living();
    let at = clock::now();
    let of = |&(host, process_id): &(Host, u32)| {
        let children = living.values().filter(|stat| stat.parent == process_id).map(|stat| stat.key).collect();
        let task_manager = living.get(&process_id).map(|stat| stat.key);
        ExecutorsSample { at, host, task_manager, executors: children }
    };
    agents.iter().map(of).collect()
}
