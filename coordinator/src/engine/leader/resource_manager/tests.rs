//! Tests of the resource manager that compare complete action lists.

mod arrivals;
mod breaking_sessions;
mod losses;
mod pings;
mod repeated_losses;

use std::time::Duration;

use tidemill_model::execution::{AttemptReport, ExecutionState, TaskManagerLocation, TerminalState};
use tidemill_model::health::{CheckFailure, CheckSubject, MachineHealth};
use tidemill_model::id::{JobId, LeaderEpoch, TaskManagerId};
use tidemill_model::job_graph::{SlotRequirements, SlotSharingGroup};
use tidemill_model::protocol::{Report, TaskManagerCommand, TaskManagerHello, TaskManagerMessage};
use tidemill_model::slot::{SlotId, SlotOffer};
use tidemill_model::time::Instant;
use tidemill_model::zone::Zone;

use super::super::{JobReport, SessionId, SlotRequestId, SlotWish};
use super::{FailureDetectorSettings, ResourceManager, ResourceManagerAction as Action, ResourceManagerEvent as Event};
use crate::engine::fixture::{attempt, job_id, report, spec, task_manager};
use crate::engine::leader::job_master::JobMasterEvent;

fn at(ms: u64) -> Instant {
    Instant::from_origin(Duration::from_millis(ms))
}

fn manager() -> ResourceManager {
    ResourceManager::new(FailureDetectorSettings::default(), [])
}

fn hello(n: u128, session: u64) -> Event {
    let slots = SlotOffer { count: 2, memory_bytes: 1024 };
    let hello = TaskManagerHello {
        location: task_manager(n),
        slots,
        process_id: 7,
        fence: LeaderEpoch(0),
        is_embedded: false,
        zone: Zone::default(),
    };
    Event::Hello { session: SessionId(session), hello }
}

fn report_message(attempts: Vec<AttemptReport>, hosted: Vec<JobId>) -> TaskManagerMessage {
    TaskManagerMessage::Report(Report { attempts, hosted, ..Report::default() })
}

fn reported(session: u64, attempts: Vec<AttemptReport>) -> Event {
    let message = report_message(attempts, vec![]);
    Event::Message { session: SessionId(session), message }
}

fn request(job: u64, groups: &[(&str, u32)]) -> Event {
    let group = |&(name, count): &(&str, u32)| (SlotSharingGroup(name.into()), count);
    let requirements = SlotRequirements(groups.iter().map(group).collect());
    Event::SlotsRequested { job: job_id(job), request: SlotRequestId(1), requirements, wish: SlotWish::default() }
}

fn heartbeat(session: u64) -> Event {
    let message = TaskManagerMessage::Heartbeat { sequence: 1, progress: vec![] };
    Event::Message { session: SessionId(session), message }
}

fn send(session: u64, n: u128, command: TaskManagerCommand) -> Action {
    Action::Send { session: SessionId(session), task_manager: task_manager(n).id, command }
}

fn registered(location: TaskManagerLocation, attempts: Vec<AttemptReport>) -> Action {
    Action::Tell(
        job_id(5),
        JobMasterEvent::TaskManagerRegistered { location, report: JobReport { attempts, ..JobReport::default() } },
    )
}

/// Ticks every 100 ms from `from` to `to`, and returns the last non-empty action list, without pings.
fn ticks(manager: &mut ResourceManager, from: u64, to: u64) -> Vec<Action> {
    (from..=to)
        .step_by(100)
        .map(|ms| manager.step(at(ms), Event::Tick))
        .map(|actions| actions.into_iter().filter(|action| !matches!(action, Action::Ping(_))).collect::<Vec<_>>())
        .filter(|a| !a.is_empty())
        .last()
        .unwrap_or_default()
}

#[test]
fn task_managers_slots_are_granted_only_after_its_report() {
    let mut manager = manager();
    manager.step(at(0), Event::JobStarted { job: job_id(5) });
    manager.step(at(0), request(5, &[("default", 1)]));
    assert_eq!(manager.step(at(0), hello(1, 1)), vec![send(1, 1, TaskManagerCommand::Welcome)]);
    let slots = vec![SlotId { task_manager: task_manager(1).id, index: 0 }];
    let locations = [(task_manager(1).id, task_manager(1))].into();
    assert_eq!(
        manager.step(at(1), reported(1, vec![])),
        vec![
            registered(task_manager(1), vec![]),
            Action::Tell(job_id(5), JobMasterEvent::SlotsGranted { request: SlotRequestId(1), slots, locations })
        ]
    );
}

/// Returns the actions that release a job and delete its late writes.
fn released(n: u128, job: u64) -> Vec<Action> {
    let release = TaskManagerCommand::Release { job: job_id(job) };
    vec![send(1, n, release), Action::Straggled { job: job_id(job) }]
}

#[test]
fn task_manager_is_told_to_release_ended_jobs() {
    let mut manager = manager();
    manager.step(at(0), hello(1, 1));
    let running = report(attempt(&spec(5), 0, 0, 0), ExecutionState::Running);
    assert_eq!(manager.step(at(1), reported(1, vec![running.clone()])), released(1, 5));
    let late = Event::Message { session: SessionId(1), message: TaskManagerMessage::Attempt(running) };
    assert_eq!(manager.step(at(2), late), released(1, 5));
}

#[test]
fn lost_release_command_is_resent_after_the_next_report() {
    let mut manager = manager();
    manager.step(at(0), hello(1, 1));
    let message = report_message(vec![], vec![job_id(5)]);
    let report = Event::Message { session: SessionId(1), message };
    assert_eq!(manager.step(at(1), report), released(1, 5));
}

#[test]
fn task_manager_registering_as_a_job_ends_is_told_to_clean_up() {
    let mut manager = manager();
    manager.step(at(0), Event::JobStarted { job: job_id(5) });
    manager.step(at(0), hello(1, 1));
    manager.step(at(0), hello(2, 2));
    let hosts = Event::Message { session: SessionId(1), message: report_message(vec![], vec![job_id(5)]) };
    assert_eq!(manager.step(at(1), hosts), vec![registered(task_manager(1), vec![])]);
    assert_eq!(manager.step(at(1), reported(2, vec![])), vec![registered(task_manager(2), vec![])]);
    // The job master is already stopping and processes no more reports.
    assert_eq!(manager.step(at(2), Event::JobEnded { job: job_id(5) }), released(1, 5));
}

#[test]
fn job_is_told_whether_its_task_managers_drain() {
    let slot = SlotId { task_manager: task_manager(9).id, index: 0 };
    let manager = ResourceManager::new(FailureDetectorSettings::default(), [(slot, job_id(5))]);
    let mut manager = manager.with_draining([task_manager(9).id]);
    let changed = |n: u128, draining| {
        Action::Tell(job_id(5), JobMasterEvent::DrainingChanged { task_manager: task_manager(n).id, draining })
    };
    assert_eq!(manager.step(at(0), Event::JobStarted { job: job_id(5) }), vec![changed(9, true)]);
    let set = |n, draining| Event::DrainingSet { task_manager: task_manager(n).id, draining };
    assert_eq!(manager.step(at(0), set(1, true)), vec![], "the job does not know that one");
    manager.step(at(0), hello(1, 1));
    assert_eq!(manager.step(at(0), reported(1, vec![])), vec![changed(1, true), registered(task_manager(1), vec![])]);
    assert_eq!(manager.step(at(0), set(1, true)), vec![], "it is known");
    assert_eq!(manager.step(at(0), set(9, false)), vec![changed(9, false)]);
}

#[test]
fn job_hears_only_of_its_own_task_managers_and_a_spare() {
    let mut manager = manager().with_known_min(1);
    manager.step(at(0), Event::JobStarted { job: job_id(5) });
    let register = |manager: &mut ResourceManager, n: u64, attempts| {
        let mut actions = manager.step(at(0), hello(n.into(), n));
        actions.extend(manager.step(at(0), reported(n, attempts)));
        actions.retain(|action| matches!(action, Action::Tell(..)));
        actions
    };
    assert_eq!(register(&mut manager, 1, vec![]), [registered(task_manager(1), vec![])]);
    assert_eq!(register(&mut manager, 2, vec![]), []);
    assert_eq!(register(&mut manager, 3, vec![]), []);
    assert_eq!(register(&mut manager, 13, vec![]), [], "the restart of another is no news");

    let reason = "task manager tm-1 is lost: a new process with its name has registered".to_owned();
    let lost = Action::Tell(job_id(5), JobMasterEvent::TaskManagerLost { task_manager: task_manager(1).id, reason });
    assert_eq!(register(&mut manager, 11, vec![]), [lost, registered(task_manager(2), vec![])]);
    let running = vec![report(attempt(&spec(5), 0, 0, 0), ExecutionState::Running)];
    assert_eq!(register(&mut manager, 4, running.clone()), [registered(task_manager(4), running)]);
}

#[test]
fn slot_shortage_names_the_draining_task_manager() {
    let mut manager = manager();
    manager.step(at(0), Event::JobStarted { job: job_id(5) });
    manager.step(at(0), hello(1, 1));
    manager.step(at(0), reported(1, vec![]));
    manager.step(at(0), Event::DrainingSet { task_manager: task_manager(1).id, draining: true });
    assert_eq!(manager.step(at(0), request(5, &[("default", 1)])), vec![]);
    let reason = manager.wait_of(job_id(5)).expect("it waits").shortage;
    assert!(reason.ends_with("; task manager tm-1 is draining and offers no slots"), "{reason}");
    let observed = manager.observe(at(0)).remove(0);
    assert!(observed.draining && observed.free_slots == 2 && observed.jobs.is_empty());
    let granted = manager.step(at(0), Event::DrainingSet { task_manager: task_manager(1).id, draining: false });
    assert_eq!(granted.len(), 2, "the news, and a slot: {granted:?}");
}

#[test]
fn a_new_session_of_the_same_incarnation_supersedes_the_old_one() {
    let mut manager = manager();
    manager.step(at(0), hello(1, 1));
    manager.step(at(0), reported(1, vec![]));
    let closed = Action::Close { session: SessionId(1) };
    assert_eq!(manager.step(at(1), hello(1, 2)), vec![closed, send(2, 1, TaskManagerCommand::Welcome)]);
    manager.step(at(2), Event::Tick);
    assert_eq!(manager.step(at(2), Event::SessionClosed { session: SessionId(1) }), vec![]);
    assert_eq!(manager.step(at(2), heartbeat(1)), vec![]);
}

#[test]
fn new_incarnation_immediately_replaces_the_old_one() {
    let mut manager = manager();
    manager.step(at(0), hello(1, 1));
    manager.step(at(0), reported(1, vec![]));
    assert_eq!(
        manager.step(at(1), hello(11, 2)),
        vec![
            Action::Close { session: SessionId(1) },
            Action::Lost {
                task_manager: task_manager(1).id,
                reason: "task manager tm-1 is lost: a new process with its name has registered".into()
            },
            send(2, 11, TaskManagerCommand::Welcome)
        ]
    );
}

#[test]
fn newer_task_manager_wins_a_duplicate_name() {
    let mut manager = manager();
    let greeting = |n: u128, session: u64| {
        let Event::Hello { hello, .. } = hello(n, session) else { panic!("it is a hello") };
        hello
    };
    assert_eq!(manager.refusal(&greeting(1, 1)), None);
    manager.step(at(0), hello(1, 1));
    assert_eq!(manager.refusal(&greeting(11, 2)), None, "a task manager that is started again is a new one");
    manager.step(at(1), hello(11, 2));
    let refusal = "cannot register task manager: the newer one at 127.0.0.1:7011 also has the name tm-1, like this one at 127.0.0.1:7001; give each its own taskmanager.resource-id";
    assert_eq!(manager.refusal(&greeting(1, 3)).as_deref(), Some(refusal));
    assert_eq!(manager.refusal(&greeting(11, 3)), None);
    manager.step(at(2), hello(21, 3));
    assert!(manager.refusal(&greeting(1, 4)).is_some() && manager.refusal(&greeting(11, 4)).is_some());

    ticks(&mut manager, 100, 13_000);
    assert_eq!(manager.refusal(&greeting(1, 5)), None, "the newest one is silent for too long");
}

#[test]
fn winner_of_a_duplicate_name_survives_a_leader_change() {
    let greeting = |ms: u64, session: u64| {
        let Event::Hello { mut hello, .. } = hello(1, session) else { panic!("it is a hello") };
        hello.location.id = TaskManagerId(uuid::Builder::from_unix_timestamp_millis(ms, &[0; 10]).into_uuid());
        hello
    };
    let older = greeting(1, 1);
    let newer = greeting(2, 2);
    let slot = SlotId { task_manager: newer.location.id, index: 0 };
    let next = || ResourceManager::new(FailureDetectorSettings::default(), [(slot, job_id(5))]);
    let mut manager = next().with_scheduled([newer.location.clone()]);
    assert!(manager.refusal(&older).is_some(), "the newer one is on its way");
    assert_eq!(manager.refusal(&newer), None);
    manager.step(at(1), Event::SlotsReleased { job: job_id(5) });
    assert_eq!(manager.refusal(&older), None, "the newer one has not come");
    manager.step(at(2), Event::Hello { session: SessionId(2), hello: newer });
    assert!(manager.refusal(&older).is_some(), "the newer one is here");
}

#[test]
fn heartbeat_is_answered() {
    let mut manager = manager();
    manager.step(at(0), hello(1, 1));
    manager.step(at(0), reported(1, vec![]));
    let answer = TaskManagerCommand::HeartbeatAnswer { sequence: 1, avoided: None };
    assert_eq!(manager.step(at(500), heartbeat(1)), [send(1, 1, answer)]);
}

#[test]
fn running_jobs_keep_their_slots_after_a_leader_change() {
    let slot = |index| SlotId { task_manager: task_manager(1).id, index };
    let mut manager = ResourceManager::new(FailureDetectorSettings::default(), [(slot(0), job_id(5))]);
    manager.step(at(0), Event::JobStarted { job: job_id(5) });
    manager.step(at(0), Event::JobStarted { job: job_id(6) });
    manager.step(at(0), request(6, &[("default", 2)]));
    manager.step(at(0), hello(1, 1));
    let actions = manager.step(at(0), reported(1, vec![]));
    assert!(
        !actions.iter().any(|action| matches!(action, Action::Tell(_, JobMasterEvent::SlotsGranted { .. }))),
        "{actions:?}"
    );
    let actions = manager.step(at(1), Event::JobEnded { job: job_id(5) });
    assert!(
        matches!(&actions[..], [Action::Tell(_, JobMasterEvent::SlotsGranted { slots, .. })] if *slots == [slot(0), slot(1)]),
        "{actions:?}"
    );
}

#[test]
fn job_master_restart_requests_task_states_of_its_job_only() {
    let mut manager = manager();
    let job = job_id(5);
    manager.step(at(0), Event::JobStarted { job });
    manager.step(at(0), Event::JobStarted { job: job_id(6) });
    manager.step(at(0), hello(1, 1));
    let running = report(attempt(&spec(5), 0, 0, 0), ExecutionState::Running);
    manager.step(at(0), reported(1, vec![running.clone()]));
    let none =
        |last| Action::Tell(job, JobMasterEvent::SlotsHeld { slots: [].into(), last_request: SlotRequestId(last) });
    let ask = || send(1, 1, TaskManagerCommand::ReportJob { job });
    assert_eq!(manager.step(at(1), Event::JobStarted { job }), vec![none(0), ask()]);
    assert_eq!(manager.step(at(1), request(5, &[("default", 1)])), vec![], "it would not know the task manager");
    assert_eq!(manager.step(at(1), Event::JobStarted { job }), vec![none(1), ask()], "it has panicked again");
    manager.step(at(1), request(5, &[("default", 1)]));

    let message = |message| Event::Message { session: SessionId(1), message };
    let changed = |job: u64| {
        let report = report(attempt(&spec(job), 0, 0, 0), ExecutionState::Running);
        message(TaskManagerMessage::Attempt(report))
    };
    assert_eq!(manager.step(at(2), changed(5)), vec![], "the report will say it");
    assert!(matches!(&manager.step(at(2), changed(6))[..], [Action::Tell(_, JobMasterEvent::AttemptChanged { .. })]));
    let answer = |attempts| message(TaskManagerMessage::JobReport(job, Report { attempts, ..Report::default() }));
    assert_eq!(manager.step(at(2), answer(vec![])), vec![], "to the one that has panicked");
    let told = manager.step(at(3), answer(vec![running.clone()]));
    assert_eq!(told[0], registered(task_manager(1), vec![running]));
    assert!(matches!(&told[1..], [Action::Tell(_, JobMasterEvent::SlotsGranted { .. })]), "{told:?}");
    assert!(matches!(&manager.step(at(4), changed(5))[..], [Action::Tell(_, JobMasterEvent::AttemptChanged { .. })]));
    assert_eq!(manager.step(at(4), answer(vec![])), vec![], "no report was requested");
}

#[test]
fn job_master_restart_disconnects_an_embedded_task_manager() {
    let mut manager = manager();
    manager.step(at(0), Event::JobStarted { job: job_id(5) });
    let mut hello_before = hello(1, 1);
    if let Event::Hello { hello, .. } = &mut hello_before {
        hello.is_embedded = true;
    }
    manager.step(at(0), hello_before);
    let running = report(attempt(&spec(5), 0, 0, 0), ExecutionState::Running);
    manager.step(at(0), reported(1, vec![running.clone()]));
    let again = manager.step(at(1), Event::JobStarted { job: job_id(5) });
    let none = Action::Tell(job_id(5), JobMasterEvent::SlotsHeld { slots: [].into(), last_request: SlotRequestId(0) });
    assert_eq!(again, vec![none, Action::Close { session: SessionId(1) }]);
    manager.step(at(2), hello(1, 2));
    assert_eq!(
        manager.step(at(3), reported(2, vec![running.clone()])),
        vec![registered(task_manager(1), vec![running])]
    );
}

#[test]
fn disconnected_task_managers_slots_are_granted_after_its_next_report() {
    let slot = |index| SlotId { task_manager: task_manager(1).id, index };
    let mut manager = ResourceManager::new(FailureDetectorSettings::default(), [(slot(0), job_id(6))]);
    manager.step(at(0), hello(1, 1));
    manager.step(at(0), reported(1, vec![]));
    manager.step(at(1), Event::SessionClosed { session: SessionId(1) });
    manager.step(at(1), Event::JobStarted { job: job_id(5) });
    assert_eq!(manager.step(at(1), request(5, &[("default", 1)])), vec![]);
    manager.step(at(2), hello(1, 2));
    let actions = manager.step(at(3), reported(2, vec![]));
    assert!(
        matches!(&actions[..], [Action::Tell(_, JobMasterEvent::TaskManagerRegistered { .. }), Action::Tell(_, JobMasterEvent::SlotsGranted { slots, .. })] if *slots == [slot(1)]),
        "{actions:?}"
    );
}

#[test]
fn job_reports_missing_slots_until_all_are_granted() {
    let mut manager = manager();
    manager.step(at(0), Event::JobStarted { job: job_id(5) });
    manager.step(at(0), hello(1, 1));
    manager.step(at(0), reported(1, vec![]));
    assert_eq!(manager.step(at(1), request(5, &[("default", 2), ("wide", 1)])), vec![]);
    let reason = manager.wait_of(job_id(5)).expect("it waits").shortage;
    let expected = r#"needs 3 slots (2 for "default", 1 for "wide"); 2 of 2 are free on 1 task managers: "#;
    assert!(reason.starts_with(expected), "{reason}");
    manager.step(at(2), hello(2, 2));
    let actions = manager.step(at(3), reported(2, vec![]));
    let slot = |n, index| SlotId { task_manager: task_manager(n).id, index };
    let granted = Action::Tell(
        job_id(5),
        JobMasterEvent::SlotsGranted {
            request: SlotRequestId(1),
            slots: vec![slot(1, 0), slot(2, 0), slot(1, 1)],
            locations: [1, 2].map(|n| (task_manager(n).id, task_manager(n))).into(),
        },
    );
    assert_eq!(actions, vec![registered(task_manager(2), vec![]), granted]);
    assert_eq!(manager.wait_of(job_id(5)), None);
}

#[test]
fn restarted_job_master_learns_its_held_slots() {
    let mut manager = manager();
    manager.step(at(0), Event::JobStarted { job: job_id(5) });
    manager.step(at(0), hello(1, 1));
    manager.step(at(0), reported(1, vec![]));
    manager.step(at(0), request(5, &[("default", 1)]));
    let more = SlotRequirements([(SlotSharingGroup("default".into()), 9)].into());
    let job = job_id(5);
    let more = Event::SlotsRequested { job, request: SlotRequestId(2), requirements: more, wish: SlotWish::default() };
    manager.step(at(0), more);
    assert!(manager.wait_of(job).is_some());
    let again = manager.step(at(1), Event::JobStarted { job });
    let slots = [(SlotId { task_manager: task_manager(1).id, index: 0 }, SlotRequestId(1))].into();
    assert_eq!(again[0], Action::Tell(job, JobMasterEvent::SlotsHeld { slots, last_request: SlotRequestId(2) }));
    assert_eq!(manager.wait_of(job), None);
}

#[test]
fn job_is_listed_on_a_task_manager_until_its_tasks_stop() {
    let mut manager = manager();
    manager.step(at(0), Event::JobStarted { job: job_id(5) });
    manager.step(at(0), hello(1, 1));
    manager.step(at(1), reported(1, vec![]));
    let mut jobs_after = |state| {
        let message = TaskManagerMessage::Attempt(report(attempt(&spec(5), 0, 0, 0), state));
        manager.step(at(2), Event::Message { session: SessionId(1), message });
        manager.observe(at(2))[0].jobs.len()
    };
    assert_eq!(jobs_after(ExecutionState::Canceling), 0, "the attempt was released");
    assert_eq!(jobs_after(ExecutionState::Deploying), 1);
    assert_eq!(jobs_after(ExecutionState::Canceling), 1);
    assert_eq!(jobs_after(ExecutionState::Terminal(TerminalState::Canceled)), 0);
}

#[test]
fn task_manager_that_two_others_cannot_reach_is_unfit() {
    let mut manager = manager();
    manager.step(at(0), Event::JobStarted { job: job_id(5) });
    for number in 1..=3 {
        manager.step(at(0), hello(number.into(), number));
        manager.step(at(0), reported(number, vec![]));
    }
    manager.step(at(0), Event::CutFound { job: job_id(5), pair: [task_manager(1).id, task_manager(2).id] });
    let refused = CheckFailure { reason: "refused".to_owned(), is_slow: false };
    let verdicts = [(CheckSubject::Disk, Ok(())), (CheckSubject::Peer(task_manager(1).data_address), Err(refused))];
    let health = MachineHealth::new(verdicts.into());

    manager.step(at(0), Event::HealthReported { session: SessionId(2), health: health.clone() });
    assert_eq!(ticks(&mut manager, 1, 1), []);
    manager.step(at(1), Event::HealthReported { session: SessionId(3), health });
    let reason = format!("no other task manager reaches task manager {}; open its data port", task_manager(1).name);
    let unfit = JobMasterEvent::UnfitHosts([(task_manager(1).id, reason)].into());
    assert_eq!(manager.step(at(2), Event::Tick), [Action::Tell(job_id(5), unfit)]);
}

/// Returns the task managers whose slots the events grant.
fn granted_hosts(manager: &mut ResourceManager, events: Vec<Event>) -> Vec<TaskManagerId> {
    let mut hosts = Vec::new();
    for action in events.into_iter().flat_map(|event| manager.step(at(1), event)) {
        if let Action::Tell(_, JobMasterEvent::SlotsGranted { slots, .. }) = action {
            hosts.extend(slots.iter().map(|slot| slot.task_manager));
        }
    }
    hosts
}

#[test]
fn job_without_checkpoints_waits_for_all_first_verdicts() {
    let mut manager = manager().with_default_folder(Some("/shared".to_owned()));
    let verdict = |session, verdict| {
        let health = MachineHealth::new(
            [(CheckSubject::Disk, Ok(())), (CheckSubject::Folder("/shared".into()), verdict)].into(),
        );
        Event::HealthReported { session: SessionId(session), health }
    };
    let missing = CheckFailure { reason: "another folder".to_owned(), is_slow: false };
    let mut events = vec![hello(1, 1), reported(1, vec![]), hello(2, 2), reported(2, vec![])];
    events.extend([Event::JobStarted { job: job_id(5) }, request(5, &[("default", 2)]), verdict(1, Err(missing))]);
    events.extend([Event::HealthReported { session: SessionId(2), health: MachineHealth::default() }, heartbeat(2)]);
    assert_eq!(granted_hosts(&mut manager, events), []);
    assert_eq!(granted_hosts(&mut manager, vec![verdict(2, Ok(()))]), [task_manager(2).id; 2]);
}

#[test]
fn no_verdict_is_awaited_from_an_earlier_release() {
    let mut manager = manager().with_default_folder(Some("/shared".to_owned()));
    let mut events = vec![hello(1, 1), reported(1, vec![])];
    events.extend([Event::JobStarted { job: job_id(5) }, request(5, &[("default", 1)]), heartbeat(1)]);
    assert_eq!(granted_hosts(&mut manager, events), [task_manager(1).id]);
}
