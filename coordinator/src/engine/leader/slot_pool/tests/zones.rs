//! Tests of how jobs are packed into zones.

use super::{FIRST, SlotPool, SlotRequestId, SlotWish, job, slot, slots, tm, wish};

/// Returns a pool whose task managers 1, 2 and so on have these zones and numbers of slots.
fn pool(task_managers: &[(&str, u32)]) -> SlotPool {
    let mut pool = SlotPool::default();
    for (n, (zone, count)) in (1..).zip(task_managers) {
        pool.set_zone(tm(n), zone);
        pool.offer(tm(n), *count);
    }
    pool
}

fn hosts(pool: &mut SlotPool) -> Vec<u128> {
    pool.grant(|_| false).remove(0).slots.iter().map(|slot| slot.task_manager.0.as_u128()).collect()
}

#[test]
fn job_is_spread_within_the_one_zone_that_holds_it() {
    let mut pool = pool(&[("a", 3), ("b", 2), ("b", 2), ("c", 3)]);
    pool.request(job(1), FIRST, slots(4), SlotWish::default());
    assert_eq!(hosts(&mut pool), [2, 3, 2, 3]);
}

#[test]
fn job_that_fits_nowhere_spans_few_zones() {
    let mut pool = pool(&[("a", 1), ("b", 3), ("c", 2)]);
    pool.request(job(1), FIRST, slots(5), SlotWish::default());
    assert_eq!(hosts(&mut pool), [2, 2, 2, 3, 3]);
}

#[test]
fn lost_slot_is_replaced_in_the_jobs_zone() {
    let mut pool = pool(&[("a", 1), ("a", 1), ("b", 8)]);
    pool.adopt(slot(1, 0), job(1));
    pool.request(job(1), FIRST, slots(1), SlotWish::default());
    assert_eq!(hosts(&mut pool), [2]);
}

#[test]
fn whole_job_follows_a_lost_slot_to_its_copies() {
    let mut pool = pool(&[("a", 2), ("b", 1), ("b", 1)]);
    pool.adopt(slot(1, 0), job(1));
    pool.request(job(1), SlotRequestId(2), slots(1), SlotWish { movable: vec![Some(tm(2))], ..wish(&[Some(tm(3))]) });
    assert_eq!(hosts(&mut pool), [3, 2]);
}

#[test]
fn silent_task_manager_gets_no_work() {
    let mut pool = pool(&[("a", 2)]);
    pool.withhold([tm(1)].into());
    pool.request(job(1), FIRST, slots(1), SlotWish::default());
    assert_eq!(pool.grant(|_| false), []);
    pool.withhold([].into());
    assert_eq!(hosts(&mut pool), [1]);
}
