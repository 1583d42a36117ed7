//! Counts the autoscaler's changes before, during and after a step in the load.

use std::time::Duration;

use anyhow::Result;
use tidemill::job_client::ScalingPolicy;

use super::arguments::{Arguments, Part};
use super::input::machine_time;
use super::job::BenchJob;
use super::state::State;

const WAIT_MICROS: u64 = 2_000;

/// The first load, in per cent of one subtask's capacity.
const LOAD: u64 = 55;

const POLICY: ScalingPolicy = ScalingPolicy {
    parallelism_min: 1,
    parallelism_max: 6,
    grow_after: Duration::from_secs(5),
    shrink_after: Duration::from_secs(15),
};

/// Each period's name, multiple of the first load, and seconds.
const PERIODS: [(&str, u64, u64); 3] = [("steady", 1, 25), ("step from 1 to 4", 4, 70), ("steady again", 4, 30)];

/// Returns the arguments of a job whose capacity grows with its parallelism, even on few cores.
pub(super) fn arguments(given: &Arguments) -> Arguments {
    Arguments {
        states: vec![State { backend: "heap", megabytes: 1 }],
        parts: vec![Part::Autoscale],
        repetitions: 1,
        work: 0,
        wait_micros: WAIT_MICROS,
        ..given.clone()
    }
}

/// `capacity` is in records per second at parallelism 2.
pub(super) async fn run(job: &mut BenchJob<'_>, capacity: u64) -> Result<()> {
    let (former_rate, rate) = (job.input.per_second, (capacity * LOAD).div_ceil(200));
    let ScalingPolicy { parallelism_min: min, parallelism_max: max, grow_after, shrink_after } = POLICY;
    println!("autoscaler from {min} to {max}; each record waits {WAIT_MICROS} microseconds");
    println!("shortened delays: grows after {grow_after:?}, shrinks after {shrink_after:?}");
    job.set_rate(rate)?;
    let mut seen = job.client.rescale(job.id, min).await?.number;
    job.catch_up().await?;
    job.client.autoscale(job.id, Some(POLICY)).await?;
    for (name, factor, seconds) in PERIODS {
        job.set_rate(factor * rate)?;
        println!("  {name}: {} records/s for {seconds} s", factor * rate);
        let (began, before) = (machine_time(), seen);
        let details = job
            .until("the period ends", |_, details| {
                let elapsed = machine_time() - began;
                if let Some(change) = details.reshapes.iter().find(|it| it.number > seen && it.phase.has_ended()) {
                    println!("    after {elapsed:.0?}: {} {}", change.phase.name(), change.description);
                    seen = change.number;
                }
                elapsed.as_secs() >= seconds && details.reshapes.iter().all(|it| it.number <= seen)
            })
            .await?;
        let (parallelism, behind) = (details.graph.slots_needed(), job.arrived().saturating_sub(job.output.distinct));
        let reason = details.autoscaler.and_then(|status| status.reason).unwrap_or_default();
        println!("    changes: {}; parallelism {parallelism}, {behind} records behind; {reason}", seen - before);
    }
    job.set_rate(former_rate)?;
    // This also turns the autoscaler off.
    job.rescale(2).await
}
