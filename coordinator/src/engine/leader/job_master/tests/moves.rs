//! Tests of which move a job makes when reasons meet each other, or meet an obstacle.

use std::collections::BTreeSet;
use std::sync::Arc;

use expect_test::expect;
use tidemill_model::job::JobStatus;
use tidemill_model::protocol::{JobPlan, PreparationOutcome, PreparationReport, Progress};
use tidemill_model::reshape::{ProgramChange, ReshapeRequest, ReshapeTarget};
use tidemill_model::slot::SlotId;
use tidemill_model::status::{ExecutorFigures, SubtaskFigures, Work};
use uuid::Uuid;

use super::checkpoints::{SECOND, checkpointed};
use super::{CommandBody, Harness, JobMasterEvent, JobReport, Response, host};
use crate::engine::fixture::{attempt, task_manager};
use crate::engine::leader::evening::SlotShift;
use crate::engine::leader::job_master::hosts::JobTaskManagers;
use crate::engine::leader::job_master::moves::{Move, MoveReason, Situation, next_move};
use crate::engine::replicated::ReshapeCommand;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Obstacle {
    Nothing,
    Failure,
    Restart,
    Change,
    NoHandOver,
    Finished,
    Cancelled,
}

/// Decides for a job on two task managers. A reason that concerns one of them concerns the second.
fn decide(reasons: &[MoveReason], obstacle: Obstacle) -> Option<Move> {
    let holds = |reason| reasons.contains(&reason);
    let mut job = Harness::running_job();
    if obstacle == Obstacle::Restart {
        job.status = JobStatus::Restarting;
    } else if obstacle == Obstacle::Cancelled {
        job.status = JobStatus::Cancelling;
    }
    let mut hosts = JobTaskManagers::inherit(&job);
    hosts.change(host(1), |standing| {
        standing.is_abandoned = holds(MoveReason::Unfitness);
        standing.is_left = holds(MoveReason::Suspicion);
        standing.is_draining = holds(MoveReason::Drain);
    });
    let slot = SlotId { task_manager: host(1), index: 0 };
    let reclaimed: BTreeSet<SlotId> = holds(MoveReason::Preemption).then_some(slot).into_iter().collect();
    next_move(&Situation {
        job: &job,
        hosts: &hosts,
        is_live: &|vertex| obstacle != Obstacle::Finished || vertex.subtask.0 == 0,
        reclaimed: &reclaimed,
        has_failures: obstacle == Obstacle::Failure,
        is_changing: obstacle == Obstacle::Change || holds(MoveReason::Rescue),
        can_hand_over: obstacle != Obstacle::NoHandOver,
        is_hung: holds(MoveReason::Rescue),
        lacks_slots: holds(MoveReason::Spread),
        fits_one_zone: holds(MoveReason::Packing),
        has_shift: holds(MoveReason::Evening),
    })
}

/// Draws a table with a row for each reason.
fn table<C: Copy + std::fmt::Debug>(columns: &[C], cell: impl Fn(MoveReason, C) -> String) -> String {
    let line = |first: String, cells: Vec<String>| {
        let padded: Vec<String> = [first].into_iter().chain(cells).map(|text| format!("{text:11}")).collect();
        padded.concat().trim_end().to_owned() + "\n"
    };
    let mut text = line("reason".to_owned(), columns.iter().map(|column| format!("{column:?}")).collect());
    for reason in MoveReason::ALL {
        text += &line(format!("{reason:?}"), columns.iter().map(|column| cell(reason, *column)).collect());
    }
    text
}

#[test]
fn of_two_reasons_the_job_follows_the_stronger() {
    let winners = table(&MoveReason::ALL, |one, other| {
        let next = decide(&[one, other], Obstacle::Nothing).unwrap();
        assert_eq!(decide(&[next.reason], Obstacle::Nothing).as_ref(), Some(&next), "{one:?} and {other:?}");
        format!("{:?}", next.reason)
    });
    expect![[r#"
        reason     Unfitness  Preemption Suspicion  Rescue     Drain      Spread     Packing    Evening
        Unfitness  Unfitness  Unfitness  Unfitness  Unfitness  Unfitness  Unfitness  Unfitness  Unfitness
        Preemption Unfitness  Preemption Preemption Preemption Preemption Preemption Preemption Preemption
        Suspicion  Unfitness  Preemption Suspicion  Suspicion  Suspicion  Suspicion  Suspicion  Suspicion
        Rescue     Unfitness  Preemption Suspicion  Rescue     Rescue     Rescue     Rescue     Rescue
        Drain      Unfitness  Preemption Suspicion  Rescue     Drain      Drain      Drain      Drain
        Spread     Unfitness  Preemption Suspicion  Rescue     Drain      Spread     Spread     Spread
        Packing    Unfitness  Preemption Suspicion  Rescue     Drain      Spread     Packing    Packing
        Evening    Unfitness  Preemption Suspicion  Rescue     Drain      Spread     Packing    Evening
    "#]]
    .assert_eq(&winners);
}

/// A cell has the way of the move, and the number of leaving subtasks.
#[test]
fn obstacles_postpone_a_move_or_change_its_way() {
    use Obstacle::{Cancelled, Change, Failure, Finished, NoHandOver, Nothing, Restart};
    let ways = table(&[Nothing, Failure, Restart, Change, NoHandOver, Finished, Cancelled], |reason, obstacle| {
        decide(&[reason], obstacle).map_or("-".to_owned(), |next| format!("{:?} {}", next.way, next.leaving.len()))
    });
    expect![[r#"
        reason     Nothing    Failure    Restart    Change     NoHandOver Finished   Cancelled
        Unfitness  FailOver 2 FailOver 2 FailOver 2 FailOver 2 FailOver 2 -          -
        Preemption Restart 2  -          Restart 2  Restart 2  Restart 2  Restart 2  -
        Suspicion  Restart 2  -          -          Restart 2  Restart 2  -          -
        Rescue     Restart 4  -          -          Restart 4  Restart 4  Restart 4  -
        Drain      HandOver 2 -          -          -          Restart 2  -          -
        Spread     HandOver 0 -          -          -          -          HandOver 0 -
        Packing    HandOver 0 -          -          -          -          HandOver 0 -
        Evening    HandOver 0 -          -          -          -          HandOver 0 -
    "#]]
    .assert_eq(&ways);
    assert_eq!(decide(&[], Nothing), None);
}

/// Returns a job with one checkpoint, whose task managers and a third take part in hand-overs.
pub(super) fn movable() -> Harness {
    let mut spec = checkpointed();
    spec.settings.checkpointing.as_mut().expect("the job takes checkpoints").timeout = 600 * SECOND;
    let mut harness = Harness::run(spec);
    harness.complete(1);
    for (n, attempts) in [(1, harness.running_reports(0)), (2, harness.running_reports(1)), (3, Vec::new())] {
        let report = JobReport { attempts, ..JobReport::default() };
        harness.step(JobMasterEvent::TaskManagerRegistered { location: task_manager(n), report });
    }
    harness
}

#[test]
fn preemption_ends_the_wait_of_a_drain_and_doubles_up_at_once() {
    let mut harness = movable();
    harness.master.settings.slot_wait = Some(60 * SECOND);
    let drained = harness.step(JobMasterEvent::DrainingChanged { task_manager: host(1), draining: true });
    assert_eq!(drained, "request 1 slots\n");
    let slots = [SlotId { task_manager: host(1), index: 0 }].into();
    let reclaimed = harness.step(JobMasterEvent::SlotsReclaimed { slots, reason: "outranked".to_owned() });
    assert!(reclaimed.starts_with("propose relocation of v0[1] v1[1]: outranked\n"), "{reclaimed}");
    let stopped = harness.stopped(0);
    assert!(stopped.contains("schedule v0[0]#1@tm-1/0 v0[1]#1@tm-1/0"), "{stopped}");
}

#[test]
fn upgrade_stops_a_hung_job_once_its_successor_is_planned() {
    let mut harness = movable();
    let job = harness.spec.id;
    let request = ReshapeRequest::new(Uuid::from_u128(7), ReshapeTarget::Program(ProgramChange::default()));
    let body = CommandBody::Reshape { job, command: ReshapeCommand::Request(Box::new(request)) };
    harness.step(JobMasterEvent::Applied { body, stamp: harness.stamp, response: Response::Done });
    let hung = SubtaskFigures { recent: Work { busy_ms: 1, ..Work::default() }, ..SubtaskFigures::default() };
    let subtasks = vec![(attempt(&harness.spec, 0, 0, 0).vertex, hung)];
    let figures = [Arc::new(ExecutorFigures { subtasks, ..ExecutorFigures::default() })].into();
    let progress = Progress { figures, ..Progress::default() };
    harness.step(JobMasterEvent::Progressed { task_manager: host(0), progress });
    let early = harness.tick_after(29 * SECOND);
    assert!(!early.contains("<- plan"), "{early}");
    let due = harness.tick_after(SECOND);
    assert!(due.contains("tm-2 <- plan") && !due.contains("relocation"), "{due}");
    let plan = JobPlan {
        graph: harness.spec.graph.clone(),
        settings: harness.spec.settings.clone(),
        difference: None,
        implicit_rebalances: Vec::new(),
        run: Default::default(),
        release: None,
    };
    let report = PreparationReport { job, serial: 1, outcome: PreparationOutcome::Planned(Box::new(plan)) };
    let planned = harness.step(JobMasterEvent::Prepared { task_manager: host(1), report });
    assert!(planned.starts_with("propose relocation of v0[0] v0[1] v1[0] v1[1]: an upgrade replaces"), "{planned}");
    assert!(planned.contains("propose HandOver"), "{planned}");
}

/// Returns a job that has requested a slot on task manager 3, in place of its slot on task manager 2.
fn shifting() -> Harness {
    let mut harness = movable();
    let leaving = [SlotId { task_manager: host(1), index: 0 }].into();
    let shift = SlotShift { leaving, hosts: vec![task_manager(3).id] };
    assert_eq!(harness.step(JobMasterEvent::ShiftWanted(shift)), "request 1 slots\n");
    harness
}

#[test]
fn shifted_job_is_handed_over_to_the_chosen_task_manager() {
    expect![[r#"
        propose MoveJob
        tm-1 <- prepare
        tm-3 <- prepare
    "#]]
    .assert_eq(&shifting().grant_slots(&[(3, 0)]));
}

#[test]
fn shift_is_dropped_if_its_slot_is_late_or_elsewhere() {
    assert_eq!(shifting().grant_slots(&[(1, 1)]), "return tm-1/1\n");
    let mut harness = shifting();
    let late = harness.tick_after(SECOND);
    assert!(late.ends_with("request 0 slots\n"), "{late}");
    assert_eq!(harness.grant_slots(&[(3, 0)]), "return tm-3/0\n");
    assert!(harness.master.job().reshaping.is_empty());
}
