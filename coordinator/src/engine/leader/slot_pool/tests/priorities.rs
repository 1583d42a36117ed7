//! Tests of the order of grants, and of the slots that higher jobs take.

use expect_test::expect;
use tidemill_model::sharing::Priority::{self, High, Low, Normal};
use tidemill_model::time::Timestamp;

use super::{FIRST, SlotPool, SlotWish, job, slot, slots, tm};
use crate::engine::replicated::JobStanding;

pub(super) fn standing(n: u64, priority: Priority) -> JobStanding {
    let submitted = Timestamp(n);
    let name = format!("job-{n}");
    JobStanding { name, priority, submitted, gives_way: true, takes_checkpoints: true, slots_min: 1, allowance: None }
}

/// Returns a pool with one task manager. Its jobs 1, 2 and so on have these priorities, and hold that many slots.
fn pool(size: u32, jobs: &[(Priority, u32)]) -> SlotPool {
    let mut pool = SlotPool::default();
    pool.set_shrinking(true);
    pool.offer(tm(1), size);
    for (n, &(priority, held)) in (1..).zip(jobs) {
        pool.set_standing(job(n.into()), Some(standing(n, priority)));
        ask(&mut pool, n.into(), held);
        pool.grant(|_| false);
    }
    pool
}

fn ask(pool: &mut SlotPool, n: u128, count: u32) {
    pool.request(job(n), FIRST, slots(count), SlotWish::default());
}

fn served(pool: &mut SlotPool) -> Vec<u128> {
    pool.grant(|_| false).iter().map(|grant| grant.job.0.as_u128()).collect()
}

/// Returns the jobs that must give up slots, each with their number.
fn reclaimed(pool: &mut SlotPool) -> Vec<(u128, usize)> {
    assert_eq!(served(pool), [0; 0]);
    pool.reclaim().iter().map(|order| (order.job.0.as_u128(), order.slots.len())).collect()
}

#[test]
fn jobs_are_served_by_priority_then_recovery_then_age() {
    let mut pool = pool(0, &[(Low, 0), (Normal, 0), (Normal, 0), (Normal, 0), (High, 0)]);
    pool.entitle(job(4), 1);
    for n in [1, 3, 2, 4, 5] {
        ask(&mut pool, n, 1);
    }
    pool.offer(tm(1), 5);
    assert_eq!(served(&mut pool), [5, 4, 2, 3, 1]);
}

#[test]
fn lower_job_overtakes_only_a_request_that_cannot_be_met() {
    let mut pool = pool(3, &[(Low, 2), (High, 0), (Low, 0)]);
    ask(&mut pool, 2, 3);
    ask(&mut pool, 3, 1);
    assert_eq!(reclaimed(&mut pool), [(1, 2)]);
    expect![[r#"; job 00000000000000000000000000000002 ("job-2") has the priority high, and comes first; job "job-1" holds 2"#]].assert_eq(&pool.wait_of(job(3)).expect("it waits").others);
    ask(&mut pool, 2, 4);
    assert_eq!(served(&mut pool), [3]);
}

#[test]
fn job_that_can_never_fit_takes_nothing() {
    let mut pool = pool(2, &[(Low, 2), (High, 0)]);
    ask(&mut pool, 2, 3);
    assert_eq!(reclaimed(&mut pool), []);
}

#[test]
fn lowest_jobs_double_up_before_one_stops() {
    for (wanted, expected) in [(2, vec![(1, 1), (2, 1)]), (3, vec![(1, 1), (2, 2)]), (5, vec![(1, 2), (2, 2), (3, 1)])]
    {
        let mut pool = pool(6, &[(Low, 2), (Low, 2), (Normal, 2), (High, 0)]);
        ask(&mut pool, 4, wanted);
        assert_eq!(reclaimed(&mut pool), expected);
    }
}

#[test]
fn slots_of_a_standby_go_first() {
    let mut pool = pool(4, &[(Low, 2), (Normal, 2), (High, 0)]);
    pool.set_spare(job(2), [slot(1, 3)].into());
    ask(&mut pool, 3, 1);
    assert_eq!(reclaimed(&mut pool), [(2, 1)]);
}

#[test]
fn reclaimed_slots_are_ordered_once_and_granted_on_return() {
    let mut pool = pool(1, &[(Low, 1), (High, 0)]);
    ask(&mut pool, 2, 1);
    assert_eq!(reclaimed(&mut pool), [(1, 1)]);
    pool.entitle(job(1), 1);
    ask(&mut pool, 1, 1);
    assert_eq!(reclaimed(&mut pool), []);
    pool.give_back(job(1), &[(slot(1, 0), FIRST)].into());
    assert_eq!(served(&mut pool), [2]);
}

#[test]
fn equal_jobs_and_those_without_restarts_keep_their_slots() {
    let mut pool = pool(2, &[(Low, 1), (High, 1), (High, 0)]);
    pool.set_standing(job(1), Some(JobStanding { gives_way: false, ..standing(1, Low) }));
    ask(&mut pool, 3, 1);
    assert_eq!(reclaimed(&mut pool), []);
    expect![[r#"; job "job-1" holds 1 and cannot restart, job "job-2" holds 1"#]]
        .assert_eq(&pool.wait_of(job(3)).expect("it waits").others);
}
