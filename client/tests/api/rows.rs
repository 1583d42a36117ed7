//! Rows of a time and a value, and their sums in windows.

use std::time::Duration;

use tidemill::{BoxedStream, DataStream, Environment, Pipe, WatermarkStrategy, Windows};

/// A time and a value.
pub(crate) type Row = (i64, i64);

/// A window's start, end and sum.
pub(crate) type Sum = (i64, i64, i64);

pub(crate) fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

pub(crate) fn environment(mode: &str, parallelism: u32) -> Environment {
    Environment::builder()
        .option("execution.runtime-mode", mode)
        .parallelism(parallelism)
        .with_arguments([""; 0])
        .unwrap()
}

pub(crate) fn timed(rows: DataStream<impl Pipe<Out = Row>>) -> BoxedStream<Row> {
    rows.assign_timestamps_and_watermarks(WatermarkStrategy::monotonous(|row: &Row| row.0)).boxed()
}

macro_rules! summed {
    ($windowed:expr) => {
        $windowed
            .with_window()
            .sum(|row| &mut row.1)
            .uid("sums")
            .map(|((), window, row)| (window.start, window.end, row.1))
            .boxed()
    };
}
pub(crate) use summed;

pub(crate) fn sliding(rows: BoxedStream<Row>, size: u64, slide: u64, lateness: u64) -> BoxedStream<Sum> {
    summed!(rows.window_all(Windows::sliding(ms(size), ms(slide))).allowed_lateness(ms(lateness)))
}

pub(crate) fn sessions(rows: BoxedStream<Row>, gap: u64, lateness: u64) -> BoxedStream<Sum> {
    summed!(rows.window_all(Windows::session(ms(gap))).allowed_lateness(ms(lateness)))
}
