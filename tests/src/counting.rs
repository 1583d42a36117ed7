//! An endless job with growing state, whose output shows any lost or repeated record or state update.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tidemill::Environment;

/// The counter of the records that the job has read.
pub const RECORDS: &str = "records";

/// Chooses among a growing set of keys, so that old keys keep being updated.
fn key(number: u64) -> u64 {
    (number.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 24) % (number / 4 + 1)
}

/// Writes each number with the count of its key's records so far.
pub fn run(env: &Environment, rate: u64, output: &Path) -> Result<()> {
    let records = env.counter(RECORDS);
    let count = |seen: &mut Option<u64>, number: u64| format!("{number} {}", seen.insert(seen.unwrap_or(0) + 1));
    env.generate_sequence(0.., Some(rate))
        .uid("numbers")
        .inspect(move |_| records.add(1))
        .key_by(|number: &u64| key(*number))
        .map_with_state(count)
        .uid("counts")
        .write_as_text(output)
        .rolling(1 << 20, Duration::from_secs(3600))
        .uid("sink");
    env.execute("counting")?;
    Ok(())
}

/// Checks a drained job's output, and returns the number of records.
pub fn check(output: &Path, parallelism: u64) -> Result<u64> {
    let mut by_source: BTreeMap<u64, Vec<u64>> = BTreeMap::new();
    let mut by_key: BTreeMap<u64, Vec<u64>> = BTreeMap::new();
    let mut records = 0;
    for file in fs::read_dir(output)? {
        for line in fs::read_to_string(file?.path())?.lines() {
            let (number, count) = line.split_once(' ').with_context(|| format!("cannot read line {line:?}"))?;
            let number: u64 = number.parse()?;
            by_source.entry(number % parallelism).or_default().push(number / parallelism + 1);
            by_key.entry(key(number)).or_default().push(count.parse()?);
            records += 1;
        }
    }
    ensure!(by_source.len() as u64 == parallelism, "only {} sources have output", by_source.len());
    for (subject, series) in [("source", by_source), ("key", by_key)] {
        for (id, mut positions) in series {
            positions.sort_unstable();
            for (expected, found) in (1..).zip(positions) {
                ensure!(expected == found, "{subject} {id} has record {found} in place of record {expected}");
            }
        }
    }
    Ok(records)
}
