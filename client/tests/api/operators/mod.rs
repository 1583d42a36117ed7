//! Edge cases of every operator, run in the test harness.

mod ends;
mod keyed;
mod stateless;
mod time;
mod timers;
mod two_inputs;

use tidemill::testing::TestEvent::{self, EndOfInput, Record, Watermark};

/// Returns the final events of an operator that emits no records at the end of input.
fn silent_end<T>() -> Vec<TestEvent<T>> {
    vec![Watermark(i64::MAX), EndOfInput]
}

fn untimed<T>(records: impl IntoIterator<Item = T>) -> Vec<TestEvent<T>> {
    records.into_iter().map(|record| Record(record, None)).collect()
}
