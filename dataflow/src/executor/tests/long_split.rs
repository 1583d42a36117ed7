//! Tests that a subtask busy with a long split does not keep new splits from other readers.

use std::sync::atomic::AtomicU64;
use std::time::Duration;

use tidemill_model::job::RuntimeMode;

use super::*;
use crate::flow::add_source;
use crate::source::{Boundedness, Discovery, NoTimes, Reading, Source, SourceOutput, SplitEnumerator, SplitReader};
use crate::user_error::UserError;

/// Far more splits than a reader's channel holds, including control signals.
const ENOUGH: u64 = 200;

/// A source with one endless split followed by empty splits. Discovery pauses after each split.
#[derive(Clone, Default)]
struct GrowingSource {
    discoveries: u64,
    read: Arc<AtomicU64>,
}

impl Source for GrowingSource {
    type Out = u64;
    type Split = u64;
    type Enumerator = Self;
    type Reader = GrowingSourceReader;

    fn boundedness(&self) -> Boundedness {
        Boundedness::Unbounded
    }

    fn open_splits_max(&self) -> usize {
        1
    }

    fn enumerator(&self, _readers: u32, _restored: Option<()>) -> Result<Self, UserError> {
        Ok(self.clone())
    }

    fn reader(&self, split: u64) -> Result<GrowingSourceReader, UserError> {
        Ok(GrowingSourceReader { split, read: Arc::clone(&self.read) })
    }
}

impl SplitEnumerator for GrowingSource {
    type Split = u64;
    type State = ();

    fn state(&self) {}

    fn discover(&mut self) -> Result<Discovery<u64>, UserError> {
        let number = self.discoveries;
        self.discoveries += 1;
        Ok(if number.is_multiple_of(2) { Discovery::Splits(vec![number]) } else { Discovery::Wait(Duration::ZERO) })
    }
}

struct GrowingSourceReader {
    split: u64,
    read: Arc<AtomicU64>,
}

impl SplitReader for GrowingSourceReader {
    type Out = u64;
    type Split = u64;

    fn read<O: SourceOutput<u64>>(&mut self, _out: &mut O) -> Result<Reading, UserError> {
        if self.split == 0 {
            return Ok(Reading::Wait(Duration::from_secs(3600)));
        }
        self.read.fetch_add(1, Ordering::AcqRel);
        Ok(Reading::Ended)
    }

    fn split(&self) -> u64 {
        self.split
    }
}

#[test]
fn a_long_split_holds_up_no_other_reader() {
    let source = GrowingSource::default();
    let mut builder = FlowBuilder::new(Counters::default());
    let (vertex, _, numbers) = add_source(&mut builder, ("Source", Vec::new()), 2, source.clone(), NoTimes);
    builder.add_operator(vertex, "Sink", Vec::new());
    builder.end_in_sink(vertex, numbers, DiscardSink);
    let flow = builder.build(RuntimeMode::Streaming).unwrap();
    let deployment = deployment(&flow, AttemptNumber(0));
    let (mut executor, events) = executor(flow);
    executor.deploy(&deployment);
    while source.read.load(Ordering::Acquire) < ENOUGH {
        std::thread::yield_now();
    }
    executor.cancel(&deployment.start);
    assert!(ends(&events, 3).iter().all(|end| *end == TerminalState::Canceled));
}
