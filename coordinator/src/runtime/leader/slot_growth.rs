//! Tests that the slot pool's work grows with the change, and not with the square of the cluster's size.
//!
//! An engine cannot read a clock, so the test lies outside. It counts the thread's CPU time, which load hardly changes.

use std::collections::BTreeSet;
use std::time::Duration;

use nix::time::{ClockId, clock_gettime};
use tidemill_model::id::{JobId, TaskManagerId};
use tidemill_model::job_graph::{SlotRequirements, SlotSharingGroup};
use tidemill_model::sharing::Priority;
use tidemill_model::time::Timestamp;

use crate::engine::fixture::{job_id, task_manager};
use crate::engine::leader::{SlotPool, SlotRequestId, SlotWish};
use crate::engine::replicated::JobStanding;

const ZONES: [&str; 3] = ["a", "b", "c"];
const JOBS_PER_MACHINE: u16 = 4;
const SLOTS_PER_JOB: u32 = 4;
/// Leaves room for the loss of a zone.
const SLOTS_PER_MACHINE: u32 = 26;

fn cpu_time() -> Duration {
    clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID).unwrap().into()
}

fn host(number: u16) -> TaskManagerId {
    task_manager(number.into()).id
}

fn standing(number: u16) -> JobStanding {
    JobStanding {
        name: String::new(),
        priority: [Priority::Low, Priority::Normal, Priority::Normal, Priority::High][usize::from(number % 4)],
        submitted: Timestamp(number.into()),
        gives_way: true,
        takes_checkpoints: true,
        slots_min: 1,
        allowance: None,
    }
}

/// Registers the machines, and places one job after another.
fn filled_pool(machines: u16) -> SlotPool {
    let mut pool = SlotPool::default();
    for number in 0..machines {
        pool.set_zone(host(number), ZONES[usize::from(number) % ZONES.len()]);
        pool.offer(host(number), SLOTS_PER_MACHINE);
    }
    for number in 0..machines * JOBS_PER_MACHINE {
        let job: JobId = job_id(number.into());
        let requirements = SlotRequirements([(SlotSharingGroup::default(), SLOTS_PER_JOB)].into());
        pool.set_standing(job, Some(standing(number)));
        pool.request(job, SlotRequestId(1), requirements, SlotWish::default());
        assert_eq!(pool.grant(|_| false).len(), 1);
        assert_eq!(pool.reclaim(), []);
        pool.entitle(job, SLOTS_PER_JOB as usize);
    }
    pool
}

/// Returns the CPU time of each kind of work.
fn costs(machines: u16) -> [(&'static str, Duration); 3] {
    let start = cpu_time();
    let pool = filled_pool(machines);
    let placed = cpu_time();
    for number in 0..machines {
        assert!(pool.free_of(host(number)) < SLOTS_PER_MACHINE && !pool.jobs_on(host(number)).is_empty());
    }
    let listed = cpu_time();
    let zone: BTreeSet<TaskManagerId> = (0..machines).step_by(ZONES.len()).map(host).collect();
    let disturbed = pool.after_loss(&zone);
    assert!(disturbed.len() >= usize::from(machines) && disturbed.values().all(|job| job.runs));
    [("placing", placed - start), ("listing", listed - placed), ("a lost zone", cpu_time() - listed)]
}

#[test]
fn ten_times_the_cluster_costs_less_than_thirty_times_the_work() {
    for ((work, small), (_, large)) in costs(51).into_iter().zip(costs(510)) {
        println!("{work}: {small:?} for 51 machines, {large:?} for 510");
        // Quadratic work would take a hundred times as long. The millisecond allows for a coarse clock.
        assert!(large < (small + Duration::from_millis(1)) * 30, "{work}: {small:?}, then {large:?}");
    }
}
