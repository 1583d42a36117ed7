//! Each driver's tips, hour by hour: `hourly_tips FARES`, with lines like `{"time":0,"driver":7,"tip":250}`.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tidemill::{DataStream, Environment, Error, Pipe, WatermarkStrategy, Windows};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Fare {
    time: i64,
    driver: u64,
    tip: u64,
}

/// Emits the hour's end, the driver and the sum.
fn hourly_tips(fares: DataStream<impl Pipe<Out = Fare>>) -> DataStream<impl Pipe<Out = (i64, u64, u64)>> {
    let hours = fares.key_by(|fare| fare.driver).window(Windows::tumbling(Duration::from_secs(3600)));
    hours.with_window().sum(|fare| &mut fare.tip).uid("tips").map(|(driver, hour, fare)| (hour.end, driver, fare.tip))
}

fn main() -> Result<(), Error> {
    let env = Environment::from_args()?;
    let [fares] = env.args() else { return Err(Error::Arguments("usage: hourly_tips FARES".to_owned())) };
    let times = WatermarkStrategy::bounded_out_of_orderness(Duration::from_secs(60), |fare: &Fare| fare.time);
    hourly_tips(env.read_json_lines(fares).uid("fares").with_watermarks(times)).print();
    env.execute("hourly tips").map(drop)
}

#[test]
fn hourly_sum_survives_a_failure() -> Result<(), Error> {
    let fare = |time, tip| (Fare { time, driver: 7, tip }, time);
    let mut job = tidemill::testing::TestHarness::new(hourly_tips)?;
    job.push_all([fare(0, 250), fare(3_600_000, 70)])?;
    job.checkpoint()?;
    job.fail_and_restore()?;
    job.push_all([fare(3_599_999, 100)])?;
    job.watermark(3_600_000)?;
    assert_eq!((job.records(), job.keys("windows")?), (vec![(3_600_000, 7, 350)], 1));
    Ok(())
}
