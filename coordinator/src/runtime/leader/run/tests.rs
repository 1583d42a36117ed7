//! Tests of leaderships over an in-memory log, including lost responses.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use tidemill_model::checkpoint::CheckpointSettings;
use tidemill_model::id::NodeId;
use tidemill_model::protocol::{TaskManagerHello, TaskManagerMessage};
use tidemill_model::slot::SlotOffer;
use tidemill_model::time::Timestamp;
use tidemill_model::zone::Zone;
use tokio::sync::mpsc;

use super::*;
use crate::engine::fixture::{finished, schedule, spec, task_manager};
use crate::engine::replicated::{Garbage, TerminalJobStatus};
use crate::runtime::leader::Error;
use crate::runtime::leader::context::MAILBOX_CAPACITY;
use crate::runtime::memory_log::MemoryLog;
use crate::runtime::replicated_log::{self, SharedClusterState};

/// Generous timeout for every wait.
const LIMIT: Duration = Duration::from_secs(60);

/// A log that can apply a command but lose its response, as when a lease expires briefly.
#[derive(Default)]
struct ResponseDroppingLog {
    log: MemoryLog,
    forget: AtomicBool,
}

impl ReplicatedLog for ResponseDroppingLog {
    fn propose(&self, command: Command) -> BoxFuture<'_, Result<ApplyResult, replicated_log::Error>> {
        let applied = self.log.propose(command);
        if self.forget.swap(false, Ordering::SeqCst) {
            return Box::pin(std::future::ready(Err(replicated_log::Error::NotLeader { leader: None })));
        }
        applied
    }

    fn linearize(&self) -> BoxFuture<'_, Result<(), replicated_log::Error>> {
        self.log.linearize()
    }

    fn state(&self) -> &SharedClusterState {
        self.log.state()
    }

    fn leadership(&self) -> watch::Receiver<Leadership> {
        self.log.leadership()
    }

    fn node(&self) -> NodeId {
        self.log.node()
    }
}

async fn next(leader: &mut watch::Receiver<Option<LeaderHandle>>, after: Option<LeaderEpoch>) -> LeaderHandle {
    let newer = |handle: &Option<LeaderHandle>| handle.as_ref().is_some_and(|handle| Some(handle.epoch()) > after);
    let found = tokio::time::timeout(LIMIT, leader.wait_for(newer)).await.expect("in time").expect("it goes on");
    found.clone().expect("it was waited for")
}

#[tokio::test]
async fn unanswered_proposal_ends_the_leadership() {
    let log = Arc::new(ResponseDroppingLog::default());
    let mut leader = run_leaderships(log.clone(), LeaderSettings::default(), Clock::default(), EventLog::off());
    let first = next(&mut leader, None).await;
    log.forget.store(true, Ordering::SeqCst);
    assert_eq!(first.submit(spec(5)).await, Err(Error::NotLeader));
    let second = next(&mut leader, Some(first.epoch())).await;
    assert_eq!(second.submit(spec(5)).await.map(|accepted| accepted.created), Ok(false));
    let waits = second.observe_job(spec(5).id).await.and_then(|job| job.waiting_reason);
    assert!(waits.is_some_and(|reason| reason.starts_with("needs 2 slots")), "its new master has asked for slots");
}

#[tokio::test]
async fn leader_with_a_skewed_clock_uses_cluster_time() {
    let log = Arc::new(MemoryLog::default());
    let hours = |hours: u64| Duration::from_secs(hours * 3600);
    log.state().ahead().note(Timestamp(0) + hours(8), Timestamp(0));
    let wall = Clock::default().wall();
    let mut leader = run_leaderships(log.clone(), LeaderSettings::default(), Clock::default(), EventLog::off());
    let leader = next(&mut leader, None).await;
    for time in [log.state().read(|state| state.now), leader.time()] {
        assert!(wall.since(time) > hours(7), "{time} at {wall}");
    }
}

#[tokio::test]
async fn new_leader_deletes_late_checkpoint_files_of_an_ended_job() {
    let storage = tempfile::tempdir().expect("a folder");
    let mut spec = spec(5);
    let directory = storage.path().to_str().expect("it is text").to_owned();
    spec.settings.checkpointing = Some(CheckpointSettings { directory, ..CheckpointSettings::default() });
    let job = spec.id;
    let log = Arc::new(MemoryLog::default());
    // An earlier leadership ended the job and deleted its files.
    for body in [
        CommandBody::LeaderStarted { node: NodeId(1), term: 1 },
        CommandBody::SubmitJob { spec: Box::new(spec.clone()) },
        CommandBody::RecordSchedule { job, schedule: schedule(&spec, 0) },
        CommandBody::CancelJob { job },
        CommandBody::EndJob { job, ending: TerminalJobStatus::Canceled, history_size: 10 },
        CommandBody::RecordGarbageDeleted { job, garbage: Garbage::Folder },
    ] {
        let epoch = log.state().read(|state| state.epoch);
        log.propose(Command { epoch, stamp: Timestamp(1000), body }).await.expect("it is applied");
    }
    let settings = LeaderSettings { late_writes: Duration::ZERO, ..LeaderSettings::default() };
    let mut leader = run_leaderships(log.clone(), settings, Clock::default(), EventLog::off());
    let leader = next(&mut leader, None).await;
    let late = storage.path().join(job.to_string()).join("7");
    std::fs::create_dir_all(&late).expect("a task writes");

    let recorded = leader.context.propose(CommandBody::RecordStraggler { job }).await.expect("it leads");
    assert_eq!(recorded.response, Response::Done);
    let mut applied = log.state().applied_index();
    let cleaned = async {
        while log.state().read(|state| state.jobs[&job].needs_master()) {
            applied.changed().await.expect("the log lasts");
        }
    };
    tokio::time::timeout(LIMIT, cleaned).await.expect("a new master cleans up");
    assert!(!late.exists());
}

#[tokio::test]
async fn an_overloaded_job_master_does_not_end_the_leadership() {
    let log = Arc::new(MemoryLog::default());
    let mut leader = run_leaderships(log, LeaderSettings::default(), Clock::default(), EventLog::off());
    let first = next(&mut leader, None).await;
    let [loud, other] = [5, 6].map(spec);
    for spec in [&loud, &other] {
        first.submit(spec.clone()).await.expect("it is accepted");
    }
    let (outbound, _commands) = mpsc::channel(8);
    let slots = SlotOffer { count: 1, memory_bytes: 1024 };
    let process_id = 7;
    let fence = LeaderEpoch(0);
    let hello = TaskManagerHello {
        location: task_manager(1),
        slots,
        process_id,
        fence,
        is_embedded: false,
        zone: Zone::default(),
    };
    let session = first.open_session(hello, outbound).await.expect("it leads");
    // One heartbeat produces more messages than the job master's mailbox holds.
    let progress = vec![(loud.id, tidemill_model::protocol::Progress::default()); 2 * MAILBOX_CAPACITY];
    session.deliver(TaskManagerMessage::Heartbeat { sequence: 1, progress }).await.expect("it leads");

    assert_eq!(first.task_managers().await.len(), 1, "the resource manager lives");
    let waits = async |job| first.observe_job(job).await.and_then(|job| job.waiting_reason).unwrap_or_default();
    assert!(waits(loud.id).await.starts_with("the job master fell behind"));
    assert!(waits(other.id).await.starts_with("needs 2 slots"));
}

#[tokio::test]
async fn cluster_time_advances_after_a_leaders_clock_was_a_year_ahead() {
    let log = Arc::new(MemoryLog::default());
    let ahead = Timestamp(Clock::default().wall().0 + 365 * 24 * 3_600_000);
    let body = CommandBody::LeaderStarted { node: NodeId(1), term: 1 };
    log.propose(Command { epoch: LeaderEpoch(0), stamp: ahead, body }).await.expect("it is applied");
    let mut leader = run_leaderships(log.clone(), LeaderSettings::default(), Clock::default(), EventLog::off());
    let leader = next(&mut leader, None).await;
    let goes_on = async {
        while log.state().read(|state| state.now) == ahead {
            leader.set_draining(task_manager(1).id, false).await.expect("it leads");
        }
    };
    tokio::time::timeout(LIMIT, goes_on).await.expect("time goes on");
}

#[tokio::test]
async fn job_can_be_cancelled_while_committing_its_output() {
    let log = Arc::new(MemoryLog::default());
    let spec = spec(5);
    let job = spec.id;
    let schedule = schedule(&spec, 0);
    let ended = schedule.attempt_ids(job).map(|(attempt, _)| (attempt, finished())).collect();
    for body in [
        CommandBody::LeaderStarted { node: NodeId(1), term: 1 },
        CommandBody::SubmitJob { spec: Box::new(spec) },
        CommandBody::RecordSchedule { job, schedule },
        CommandBody::RecordTerminal { job, ended },
        CommandBody::StartCommitting { job, checkpoint: None },
    ] {
        let epoch = log.state().read(|state| state.epoch);
        log.propose(Command { epoch, stamp: Timestamp(1000), body }).await.expect("it is applied");
    }
    // No task manager exists, so skip the wait for reports.
    let settings = LeaderSettings { reconcile_timeout: Duration::ZERO, ..LeaderSettings::default() };
    let mut leader = run_leaderships(log.clone(), settings, Clock::default(), EventLog::off());
    let leader = next(&mut leader, None).await;
    assert!(leader.cancel(job).await.is_ok());
    let mut applied = log.state().applied_index();
    let ended = async {
        while !log.state().read(|state| state.jobs[&job].status.is_terminal()) {
            applied.changed().await.expect("the log lasts");
        }
    };
    tokio::time::timeout(LIMIT, ended).await.expect("it is not published for ever");
}
