//! The embedded cluster: a whole coordinator over an in-memory log and one task manager, inside this process.
//!
//! The control engines, the actors and the executor are the ones of a real cluster; only the log is not replicated
//! and messages are moved instead of sent. Nothing of it is durable: it lives as long as `execute` does.

mod interrupt;
mod task_manager;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tidemill_coordinator::engine::replicated::JobState;
use tidemill_coordinator::runtime::clock::Clock;
use tidemill_coordinator::runtime::leader::{EventLog, LeaderHandle, LeaderSettings, run_leaderships};
use tidemill_coordinator::runtime::memory_log::MemoryLog;
use tidemill_coordinator::runtime::replicated_log::ReplicatedLog;
use tidemill_dataflow::flow::Flow;
use tidemill_dataflow::runtime::sink::OUTPUT_CLOSED;
use tidemill_model::execution::{CollectedPart, Failure, FailureKind};
use tidemill_model::id::JobId;
use tidemill_model::job::{JobResult, JobSpec, JobStatus};

use self::interrupt::RunningJob;
use self::task_manager::{EmbeddedTaskManager, Memory};
use crate::job_client::JobSavepoint;
use crate::notice::{restarted, tell};
use crate::submission::{Error, JobOutcome};
use crate::{savepoint, way_on};

/// How long an ended job waits for a checkpoint storage that is out of order.
const CLEANING_MAX: Duration = Duration::from_secs(10);

/// How long an interrupted program waits for its job's end.
const INTERRUPTED_MAX: Duration = Duration::from_secs(5);

/// What a shell reports for a program that a closed pipe has ended.
const EXIT_OUTPUT_CLOSED: i32 = 141;

/// How often it is looked whether something keeps the job from its end.
const TELLING_INTERVAL: Duration = Duration::from_millis(500);

/// Runs a job in this process and waits for its end; may be called inside a tokio runtime.
pub(crate) fn run(spec: JobSpec, flow: Arc<Flow>) -> Result<JobOutcome, Error> {
    // A thread of its own, because a runtime must not be blocked on inside another one.
    std::thread::scope(|scope| {
        let worker = std::thread::Builder::new()
            .name("tidemill-embedded".to_owned())
            .spawn_scoped(scope, || {
                let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
                let runtime = runtime.map_err(Error::Runtime)?;
                savepoint::check(&runtime, &spec.settings, &flow)?;
                runtime.block_on(run_cluster(spec, flow))
            })
            .map_err(Error::Runtime)?;
        worker.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

async fn run_cluster(spec: JobSpec, flow: Arc<Flow>) -> Result<JobOutcome, Error> {
    let job = spec.id;
    // In this order: an interrupted program ends when its last job does.
    let mut running = RunningJob::begin();
    // What a checkpoint knows may be wanted by another process.
    let claims = if spec.settings.checkpointing.is_none() { flow.claim_outputs(job) } else { Vec::new() };
    let log = Arc::new(MemoryLog::default());
    // Nothing can be lost but the whole process: a slow disk must not look like a lost task manager.
    let heartbeat_timeout = Duration::MAX;
    let late_writes = Duration::ZERO;
    let settings = LeaderSettings { heartbeat_timeout, late_writes, ..LeaderSettings::default() };
    let mut leadership = run_leaderships(log.clone(), settings, Clock::default(), EventLog::off());
    let leader: LeaderHandle = leadership
        .wait_for(Option::is_some)
        .await
        .ok()
        .and_then(|leader| leader.clone())
        .ok_or_else(|| Error::Runtime(std::io::Error::other("the embedded coordinator did not start")))?;
    let memory = Memory::default();
    let mut task_manager = EmbeddedTaskManager::start(&leader, &spec, flow, memory.clone()).await?;
    leader.submit(spec).await.map_err(|error| Error::Program(error.to_string()))?;
    let end = tokio::select! {
        biased;
        end = wait_for_end(&*log, job) => Some(end),
        () = task_manager.cut_off() => None,
        () = tell_what_keeps(&leader, job) => None,
        () = tell_restarts(&*log, job) => None,
        () = end_when_interrupted(&mut running, &leader, job) => None,
    };
    let tasks = task_manager.stop();
    if end.is_some() {
        // All have reported their end, and are about to close what they have open. RocksDB does not survive the end of
        // the process in the middle of that, and would leave its files.
        tasks.wait();
    }
    // The last chance: there is no later leader.
    if end.is_some() && tokio::time::timeout(CLEANING_MAX, wait_until_clean(&*log, job)).await.is_err() {
        tracing::warn!(job_id = %job, "files of the job's checkpoints are left");
    }
    let cut_off = || Error::Runtime(std::io::Error::other("the embedded coordinator has ended; its log says why"));
    let end = end.ok_or_else(cut_off)?;
    match end {
        JobStatus::Finished(result) => {
            let collected = collected(&result, &memory);
            Ok(JobOutcome::Finished { result, collected })
        }
        JobStatus::Failed(failure) => {
            let way_on = leave_savepoint(&*log, job, &failure).await;
            if failure.message == OUTPUT_CLOSED {
                way_on.iter().for_each(|way_on| tell(job, way_on));
                drop(claims);
                std::process::exit(EXIT_OUTPUT_CLOSED);
            }
            Err(Error::JobFailed { job, failure: way_on::told(failure, way_on) })
        }
        JobStatus::Canceled
        | JobStatus::Created
        | JobStatus::Running
        | JobStatus::Restarting
        | JobStatus::Cancelling
        | JobStatus::Failing(_)
        | JobStatus::Committing => Err(Error::JobCanceled { job }),
    }
}

/// Waits until the job's status is terminal, or the log has ended.
async fn wait_for_end(log: &dyn ReplicatedLog, job: JobId) -> JobStatus {
    let mut applied = log.state().applied_index();
    loop {
        let status = log.state().read(|state| state.jobs.get(&job).map(|job| job.status.clone()));
        if let Some(status) = status.filter(JobStatus::is_terminal) {
            return status;
        }
        if applied.changed().await.is_err() {
            return JobStatus::Canceled;
        }
    }
}

/// Tells the user what keeps a job from its end; does not return.
async fn tell_what_keeps(leader: &LeaderHandle, job: JobId) {
    let mut told = None;
    loop {
        tokio::time::sleep(TELLING_INTERVAL).await;
        let Some(observed) = leader.observe_job(job).await else { continue };
        if let Some(reason) = observed.waiting_reason.filter(|reason| told.as_ref() != Some(reason)) {
            tell(job, &format!("waits: {reason}"));
            told = Some(reason);
        }
    }
}

/// Cancels the job when the program is to end, which removes what it has staged; does not return. Code of the user's that does
/// not come back cannot keep the program from its end.
async fn end_when_interrupted(running: &mut RunningJob, leader: &LeaderHandle, job: JobId) {
    running.interrupted().await;
    if let Err(error) = leader.cancel(job).await {
        // It is ending anyway.
        tracing::debug!(job_id = %job, %error, "an interrupted job is not cancelled");
    }
    tokio::time::sleep(INTERRUPTED_MAX).await;
    running.exit();
}

/// Tells the user of each restart and its reason, a repeated one once; does not return.
async fn tell_restarts(log: &dyn ReplicatedLog, job: JobId) {
    let mut applied = log.state().applied_index();
    let mut told = None;
    loop {
        let news = log.state().read(|state| {
            let restarts = state.jobs.get(&job).filter(|state| state.status == JobStatus::Restarting);
            restarts.map(|state| restarted(&state.history))
        });
        if let Some(news) = news.filter(|news| told.as_ref() != Some(news)) {
            tell(job, &news);
            told = Some(news);
        }
        if applied.changed().await.is_err() {
            // The wait for the job's end ends with the log, too.
            std::future::pending::<()>().await;
        }
    }
}

/// What a failed job's checkpoints consist of is known to this process alone: the newest one is made a savepoint, where it
/// lies. Returns how to go on from it, if there is one that can be read.
async fn leave_savepoint(log: &dyn ReplicatedLog, job: JobId, failure: &Failure) -> Option<String> {
    let state =
        log.state().read(|state| state.jobs.get(&job).cloned()).filter(|_| failure.kind != FailureKind::Restore)?;
    let newest = state.checkpoints.completed.values().next_back()?;
    let left = JobSavepoint {
        job,
        name: state.spec.name.clone(),
        graph: state.spec.graph.clone(),
        directory: state.spec.settings.checkpointing.as_ref().map(|settings| settings.directory.clone()),
        checkpoint: state.newest_checkpoint(),
        completed: newest.completed,
        suspended_at: None,
    };
    match left.stay().await {
        Ok(taken) => Some(way_on::in_process(newest.id, &taken.path)),
        Err(error) => {
            tracing::warn!(job_id = %job, %error, "the newest checkpoint cannot be gone on from");
            None
        }
    }
}

/// Waits until no file of the job's checkpoints is left, or the log has ended.
async fn wait_until_clean(log: &dyn ReplicatedLog, job: JobId) {
    let mut applied = log.state().applied_index();
    while log.state().read(|state| state.jobs.get(&job).is_some_and(JobState::needs_master)) {
        if applied.changed().await.is_err() {
            return;
        }
    }
}

fn collected(result: &JobResult, memory: &Memory) -> Vec<(CollectedPart, Bytes)> {
    let find = |part: &CollectedPart| memory.get(part.blob).map(|records| (part.clone(), records));
    result.collected.iter().filter_map(find).collect()
}
