//! The checks of a source.

use std::ops::Range;

use tidemill::{Source, SplitReader, SplitStatus, UserError, is_permanent};

use crate::by_hand::{first_splits, read_until, take};

/// A log with one split, whose records stand for numbers.
pub trait SourceFixture {
    /// The source under test.
    type Source: Source;

    /// Creates the log with these numbers, and returns a source that reads it from its start.
    ///
    /// The second call replaces the log by another of the same name.
    fn create(&mut self, numbers: Range<u64>) -> Self::Source;

    /// Returns the number for which a record stands.
    fn number(&self, record: <Self::Source as Source>::Out) -> u64;

    /// Creates another log whose first record does not fit the type, and returns its source.
    fn misfit(&mut self) -> Self::Source;
}

/// Opens a reader as a restore does: the position passes through its serialized form.
fn restored<S: Source>(source: &S, split: &S::Split) -> Result<S::Reader, UserError> {
    source.clone().reader(serde_json::from_slice(&serde_json::to_vec(split)?)?)
}

#[track_caller]
fn assert_lasting<T>(outcome: Result<T, UserError>, rule: &str) {
    let Err(error) = outcome else { panic!("{rule}, but the reader did not fail") };
    assert!(is_permanent(&error), "{rule}, and rule 4: this error must be permanent: {error}");
}

/// Checks positions (rule 1), their log's identity (2), types (3), errors (4) and idleness (5).
///
/// # Panics
/// The source breaks a rule.
pub fn check_source(mut fixture: impl SourceFixture) {
    let source = fixture.create(0..6);
    let mut split = first_splits(&source).remove(0);
    for expected in 0..5 {
        let mut reader = restored(&source, &split).expect("a reader opens");
        let has_record = |records: &[_], status| {
            assert_ne!(status, Some(SplitStatus::CaughtUp), "rule 5: a reader whose records wait is not caught up");
            !records.is_empty()
        };
        let records = read_until(&mut reader, has_record).expect("a record is read");
        let numbers: Vec<_> = records.into_iter().map(|record| fixture.number(record)).collect();
        assert_eq!(numbers, [expected], "rule 1: an interrupted reader stops, and its position has exactly the rest");
        split = reader.split();
    }
    let source = fixture.create(100..130);
    let outcome = restored(&source, &split).and_then(|mut reader| take(&mut reader, 1));
    assert_lasting(outcome, "rule 2: a position belongs to one log");
    let source = fixture.misfit();
    let outcome = restored(&source, &first_splits(&source)[0]).and_then(|mut reader| take(&mut reader, 1));
    assert_lasting(outcome, "rule 3: data that does not fit the type is refused");
}
