//! Tests of the forecast of a zone's loss.

use tidemill_model::protocol::{Report, TaskManagerHello, TaskManagerMessage};
use tidemill_model::sharing::Priority;
use tidemill_model::slot::SlotOffer;
use tidemill_model::time::{Instant, Timestamp};
use tidemill_model::zone::Zone;

use super::*;
use crate::engine::fixture::{job_id, task_manager};
use crate::engine::leader::{FailureDetectorSettings, ResourceManager, ResourceManagerEvent, SessionId};

/// Returns task manager 1 in zone `a` with 4 slots, and task manager 2 in zone `b`.
fn task_managers(slots_of_b: u32) -> Vec<TaskManagerObservation> {
    let mut manager = ResourceManager::new(FailureDetectorSettings::default(), []);
    for (n, zone, count) in [(1, "a", 4), (2, "b", slots_of_b)] {
        let hello = TaskManagerHello {
            location: task_manager(n.into()),
            zone: Zone::new(zone, ""),
            slots: SlotOffer { count, memory_bytes: 0 },
            process_id: 7,
            fence: tidemill_model::id::LeaderEpoch(0),
            reports_jobs: true,
            hands_over: true,
            mirrors: true,
        };
        let session = SessionId(n);
        manager.step(Instant::default(), ResourceManagerEvent::Hello { session, hello });
        let message = TaskManagerMessage::Report(Report::default());
        manager.step(Instant::default(), ResourceManagerEvent::Message { session, message });
    }
    manager.observe(Instant::default())
}

/// Returns a job with a checkpoint, and two slots on task manager `host`.
fn job(n: u64, priority: Priority, host: u128) -> ForecastJob {
    let standing =
        JobStanding { priority, submitted: Timestamp(n), gives_way: true, slots_min: 1, ..JobStanding::default() };
    let footprint = JobFootprint { slots: [(task_manager(host).id, 2)].into(), copies: CopyHosts::new() };
    ForecastJob { id: job_id(n), standing, footprint, has_checkpoint: true, restarts: true }
}

/// Returns the effects of zone `a`'s loss, in the order of the jobs.
fn effects(slots_of_b: u32, jobs: Vec<ForecastJob>) -> Vec<Option<LossEffect>> {
    let forecast = LossForecast { task_managers: &task_managers(slots_of_b), jobs, shrinks_jobs: true };
    let affected = forecast.affected_jobs("a");
    forecast.jobs.iter().map(|job| affected.iter().find(|it| it.id == job.id).map(|it| it.effect)).collect()
}

#[test]
fn effect_follows_the_jobs_copies_and_settings() {
    let mut mirrored = job(1, Priority::Normal, 1);
    mirrored.footprint.copies.insert(task_manager(1).id, [task_manager(2).id].into());
    let mut mirrored_at_home = job(2, Priority::Normal, 1);
    mirrored_at_home.footprint.copies.insert(task_manager(1).id, [task_manager(1).id].into());
    let jobs = vec![
        mirrored,
        mirrored_at_home,
        ForecastJob { has_checkpoint: false, ..job(3, Priority::Normal, 1) },
        ForecastJob { restarts: false, ..job(4, Priority::Normal, 1) },
        job(5, Priority::Normal, 2),
    ];
    let expected = [LossEffect::Moves, LossEffect::Restarts, LossEffect::StartsOver, LossEffect::Fails].map(Some);
    assert_eq!(effects(8, jobs), [&expected[..], &[None]].concat());
}

#[test]
fn important_job_displaces_one_in_another_zone() {
    let jobs = || vec![job(2, Priority::High, 1), job(1, Priority::Low, 2)];
    assert_eq!(effects(3, jobs()), [Some(LossEffect::Restarts), Some(LossEffect::Shrinks)]);
    assert_eq!(effects(2, jobs()), [Some(LossEffect::Restarts), Some(LossEffect::Waits)]);
}

#[test]
fn equal_job_keeps_its_slots() {
    assert_eq!(
        effects(2, vec![job(1, Priority::Normal, 1), job(2, Priority::Normal, 2)]),
        [Some(LossEffect::Waits), None]
    );
}
