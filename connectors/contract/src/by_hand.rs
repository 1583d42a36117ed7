//! Drives a source without a job, so that a test can restart it after any record.

use std::time::{Duration, Instant};

use tidemill::{
    Data, Discovery, OutputTag, Reading, Source, SourceOutput, SplitEnumerator, SplitReader, SplitStatus, UserError,
};

/// The time limit of any wait. It allows for an overloaded machine.
const TIMEOUT: Duration = Duration::from_secs(120);

struct CollectingOutput<T>(Vec<T>);

impl<T> SourceOutput<T> for CollectingOutput<T> {
    fn emit(&mut self, record: T) {
        self.0.push(record);
    }

    fn emit_at(&mut self, record: T, _time: i64) {
        self.emit(record);
    }

    fn is_interrupted(&self) -> bool {
        true
    }

    fn output<S: Data>(&mut self, _tag: &OutputTag<S>, _record: S) {
        panic!("a source that is driven by hand has no side output");
    }
}

/// Returns the splits that a new job finds at first.
///
/// # Panics
/// The enumerator fails, or finds nothing.
#[track_caller]
pub fn first_splits<S: Source>(source: &S) -> Vec<S::Split> {
    match source.enumerator(1, None).and_then(|mut enumerator| enumerator.discover()) {
        Ok(Discovery::Splits(splits)) => splits,
        Ok(Discovery::Wait(_) | Discovery::Done) => panic!("the source has no splits"),
        Err(error) => panic!("the source finds no splits: {error}"),
    }
}

/// Reads until the split ends, or until `is_enough` accepts the records and the status of a silent reader.
#[track_caller]
pub(crate) fn read_until<R: SplitReader>(
    reader: &mut R,
    mut is_enough: impl FnMut(&[R::Out], Option<SplitStatus>) -> bool,
) -> Result<Vec<R::Out>, UserError> {
    let (mut taken, mut status, started) = (CollectingOutput(Vec::new()), None, Instant::now());
    while !is_enough(&taken.0, status.take()) {
        assert!(
            started.elapsed() < TIMEOUT,
            "waited in vain after {} records; the reader is {:?}",
            taken.0.len(),
            reader.status()
        );
        let before = taken.0.len();
        match reader.read(&mut taken)? {
            Reading::More => {}
            Reading::Wait(time) => std::thread::sleep(time.min(Duration::from_millis(100))),
            Reading::Ended => break,
        }
        status = (taken.0.len() == before).then(|| reader.status());
    }
    Ok(taken.0)
}

/// Reads so many records, or up to the split's end.
///
/// # Errors
/// The reader fails.
#[track_caller]
pub fn take<R: SplitReader>(reader: &mut R, count: usize) -> Result<Vec<R::Out>, UserError> {
    read_until(reader, |records, _| records.len() >= count)
}

/// Reads until the reader is silent with a wanted status, and returns the records on the way.
///
/// # Errors
/// The reader fails.
#[track_caller]
pub fn wait_for_status<R: SplitReader>(
    reader: &mut R,
    is_wanted: impl Fn(&SplitStatus) -> bool,
) -> Result<Vec<R::Out>, UserError> {
    read_until(reader, |_, status| status.as_ref().is_some_and(&is_wanted))
}
