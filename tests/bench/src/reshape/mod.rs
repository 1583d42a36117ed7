//! The benchmark of changes to a running job: the gap in its output, and what became of each record.

mod arguments;
mod autoscale;
mod changes;
pub mod input;
pub(crate) mod job;
pub mod output;
mod parts;
pub(crate) mod state;

use std::path::Path;

use anyhow::{Context, Result, ensure};

pub use self::arguments::Arguments;
use self::arguments::Part;
use self::input::machine_time;
use self::job::BenchJob;
use self::parts::PartRunner;
use self::state::State;
use crate::control::figures::SortedSamples;

/// Prints a table for each state. Fails if a record is lost or a key's state is wrong.
pub async fn run(arguments: &Arguments) -> Result<()> {
    let mut others = arguments.clone();
    others.parts.retain(|part| *part != Part::Autoscale);
    if !others.parts.is_empty() {
        run_states(&others).await?;
    }
    if arguments.parts.contains(&Part::Autoscale) {
        run_states(&autoscale::arguments(arguments)).await?;
    }
    Ok(())
}

async fn run_states(arguments: &Arguments) -> Result<()> {
    for &state in &arguments.states {
        let folder = tempfile::Builder::new().prefix("bench-reshape-").tempdir_in(arguments.dir.canonicalize()?)?;
        let ran = run_state(arguments, state, folder.path()).await;
        ran.with_context(|| format!("state {state}; the cluster's files stay in {}", folder.keep().display()))?;
    }
    Ok(())
}

async fn run_state(arguments: &Arguments, state: State, folder: &Path) -> Result<()> {
    let began = machine_time();
    let mut job = BenchJob::start(arguments, state, folder).await?;
    let filled = machine_time() - began;
    let capacity = job.capacity().await?;
    let rate = (capacity * arguments.load).div_ceil(100);
    println!("state {state}: full after {filled:.1?}; capacity {capacity} records/s, input {rate} records/s");
    job.set_rate(rate)?;
    let mut runner = PartRunner { job, capacity, samples: Vec::new() };
    let repetitions = if state.megabytes < 1_000 { arguments.repetitions } else { arguments.large_repetitions };
    for &part in arguments.parts.iter().filter(|part| !part.is_stress() || arguments.stressed_states.contains(&state)) {
        for _ in 0..repetitions {
            runner.run(part).await.with_context(|| format!("part {part:?}"))?;
        }
    }
    runner.clear_backlog().await?;
    let checked = runner.job.sweep().await?;
    if !runner.samples.is_empty() {
        print_table(state, &runner);
    }
    let BenchJob { client, id, input, output, .. } = &runner.job;
    let stored: u64 = client.get_job(*id).await?.attempts.iter().filter_map(|attempt| attempt.state_bytes).sum();
    let lost = output.lost(0..input.base);
    println!("{} records in {:.0?}: {lost} lost, {} repeated", input.base, machine_time() - began, output.repeated);
    if state.megabytes > 0 {
        let wrong = output.wrong_counts(input)?;
        println!(
            "checkpoint of {} MB; {wrong} records met a wrong state; {checked} of {} keys were read at the end",
            stored / 1_000_000,
            input.keys
        );
        ensure!(wrong == 0, "the keyed state is wrong");
    }
    println!();
    ensure!(lost == 0, "records are lost");
    client.cancel_job(*id).await?;
    Ok(runner.job.cluster.stop().await.map(drop)?)
}

/// Prints `median (least-most)` of each change's times, and its sums of records.
fn print_table(state: State, PartRunner { job, samples, .. }: &PartRunner<'_>) {
    println!(
        "\n| state | change | times | warm | longest gap, ms | duration, s | repeated | lost |\n|{}",
        " --- |".repeat(8)
    );
    for (index, first) in samples.iter().enumerate() {
        if samples[..index].iter().any(|earlier| earlier.name == first.name) {
            continue;
        }
        let (mut gaps, mut durations) = (SortedSamples::default(), SortedSamples::default());
        let (mut warm, mut repeated, mut lost) = (0, 0, 0);
        for sample in samples.iter().filter(|sample| sample.name == first.name) {
            gaps.add(sample.gap.as_secs_f64() * 1e3);
            durations.add(sample.duration.as_secs_f64());
            warm += u32::from(sample.is_warm);
            repeated += sample.repeated;
            lost += job.output.lost(sample.ids.clone());
        }
        println!(
            "| {state} | {} | {} | {warm} | {gaps} | {durations} | {repeated} | {lost} |",
            first.name,
            gaps.count()
        );
    }
    println!();
}
