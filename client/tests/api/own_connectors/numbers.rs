//! A source that waits for a completed checkpoint after every hundred numbers, so tests need no clock.

use std::time::Duration;

use tidemill::{Boundedness, Discovery, Reading, Source, SourceOutput, SplitEnumerator, SplitReader, UserError};

pub(crate) const COUNT: u64 = 1000;

/// Emits the numbers below [`COUNT`]. The type is also its own enumerator and reader.
#[derive(Clone, Default)]
pub(crate) struct NumberSource {
    is_found: bool,
    next: u64,
    completed: u64,
}

impl Source for NumberSource {
    type Out = u64;
    type Split = u64;
    type Enumerator = Self;
    type Reader = Self;

    fn boundedness(&self) -> Boundedness {
        Boundedness::Unbounded
    }

    fn enumerator(&self, _readers: u32, restored: Option<bool>) -> Result<Self, UserError> {
        Ok(Self { is_found: restored == Some(true), ..Self::default() })
    }

    fn reader(&self, next: u64) -> Result<Self, UserError> {
        Ok(Self { is_found: true, next, completed: next })
    }
}

impl SplitEnumerator for NumberSource {
    type Split = u64;
    type State = bool;

    fn state(&self) -> bool {
        self.is_found
    }

    fn discover(&mut self) -> Result<Discovery<u64>, UserError> {
        Ok(if std::mem::replace(&mut self.is_found, true) { Discovery::Done } else { Discovery::Splits(vec![0]) })
    }
}

impl SplitReader for NumberSource {
    type Out = u64;
    type Split = u64;

    fn read<O: SourceOutput<u64>>(&mut self, out: &mut O) -> Result<Reading, UserError> {
        let end = COUNT.min(self.completed + 100);
        (self.next..end).for_each(|number| out.emit(number));
        self.next = end;
        Ok(if end == COUNT { Reading::Ended } else { Reading::Wait(Duration::from_millis(1)) })
    }

    fn split(&self) -> u64 {
        self.next
    }

    fn completed(&mut self, split: u64) -> Result<(), UserError> {
        assert!((self.completed..=self.next).contains(&split));
        self.completed = split;
        Ok(())
    }
}
