//! Writes Parquet files by date to a local S3 server, and reads one day back. `make example-files` runs it.

use serde::{Deserialize, Serialize};
use tidemill::{Environment, UserError, WatermarkStrategy};
use tidemill_files::{FolderSink, FolderSource, Location, Parquet};
use tidemill_test_servers::{Service, s3_options};

#[derive(Debug, Clone, Serialize, Deserialize)]
struct Reading {
    time: i64,
    degrees: u64,
}

fn main() -> Result<(), UserError> {
    let server = Service::s3();
    let at = |url| {
        s3_options(&server.address).into_iter().fold(Location::new(url), |at, (name, value)| at.option(name, value))
    };

    let env = Environment::from_args()?;
    env.generate_sequence(0..12, None)
        .map(|step| Reading { time: step.cast_signed() * 6 * 3_600_000, degrees: 10 + step })
        .assign_timestamps_and_watermarks(WatermarkStrategy::monotonous(|reading: &Reading| reading.time))
        .sink_with_marks(FolderSink::new(at("s3://lake/readings"), Parquet::new().timestamp("time")).folder_by_date());
    env.execute("write")?;

    let env = Environment::from_args()?;
    env.from_source(FolderSource::new(at("s3://lake/readings/date=1970-01-02"), Parquet::<Reading>::new())).print();
    env.execute("read")?;
    Ok(())
}
