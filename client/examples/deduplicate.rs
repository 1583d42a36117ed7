//! Each event of a watched folder once, unless its id is silent for a day: `deduplicate FOLDER`, with lines like
//! `{"id":"a7","text":"hello"}`.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tidemill::{DataStream, Environment, Error, Files, Pipe};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Event {
    id: String,
    text: String,
}

fn deduplicate(events: DataStream<impl Pipe<Out = Event>>) -> DataStream<impl Pipe<Out = Event>> {
    let firsts = events.key_by_ref(|event| &event.id).filter_with_state(|seen, _| seen.replace(()).is_none());
    firsts.with_time_to_live(Duration::from_secs(24 * 3600)).uid("seen")
}

fn main() -> Result<(), Error> {
    let env = Environment::from_args()?;
    let [folder] = env.args() else { return Err(Error::Arguments("usage: deduplicate FOLDER".to_owned())) };
    deduplicate(env.read_json_lines(Files::new(folder).watch(Duration::from_secs(1))).uid("events")).print();
    env.execute("deduplicate").map(drop)
}

#[test]
fn duplicates_are_dropped_for_one_day() -> Result<(), Error> {
    let event = |text: &str| Event { id: "a7".to_owned(), text: text.to_owned() };
    let mut job = tidemill::testing::TestHarness::new(deduplicate)?;
    job.push(event("first"), None)?;
    job.checkpoint()?;
    job.fail_and_restore()?;
    job.push(event("repeat"), None)?;
    job.set_processing_time(24 * 3_600_000)?;
    job.push(event("next day"), None)?;
    assert_eq!(job.records(), [event("first"), event("next day")]);
    Ok(())
}
