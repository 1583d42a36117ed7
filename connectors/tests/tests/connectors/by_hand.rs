//! Drives a source without a job, so a test can restart it after any record.

use tidemill::{Data, Discovery, OutputTag, Reading, Source, SourceOutput, SplitEnumerator, SplitReader, UserError};
use tidemill_test_servers::until;

struct Taken<T>(Vec<T>);

impl<T> SourceOutput<T> for Taken<T> {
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
        panic!("an unexpected side output");
    }
}

pub(crate) fn first_splits<S: Source>(source: &S) -> Vec<S::Split> {
    let Discovery::Splits(splits) = source.enumerator(1, None).unwrap().discover().unwrap() else {
        panic!("no splits")
    };
    splits
}

/// Reads so many records, or up to the split's end.
pub(crate) fn take<R: SplitReader>(reader: &mut R, count: usize) -> Result<Vec<R::Out>, UserError> {
    let (mut taken, mut reading) = (Taken(Vec::new()), Ok(Reading::More));
    until("the records arrive", || {
        reading = Ok(Reading::More);
        while taken.0.len() < count && matches!(reading, Ok(Reading::More)) {
            reading = reader.read(&mut taken);
        }
        !matches!(reading, Ok(Reading::Wait(_)))
    });
    reading.map(|_| taken.0)
}
