//! Tests that an enumerator without splits to find still takes every checkpoint.

use std::collections::BTreeMap;
use std::time::Duration;

use tidemill_model::checkpoint::CheckpointKind;
use tidemill_model::job::RuntimeMode;

use super::checkpoints::{acknowledged, command};
use super::*;
use crate::engine::width::ROOM_MAX;
use crate::flow::add_source;
use crate::source::{Boundedness, Discovery, NoTimes, Reading, Source, SourceOutput, SplitEnumerator, SplitReader};
use crate::user_error::UserError;

const HOUR: Duration = Duration::from_secs(3600);

const DEADLINE: Duration = Duration::from_secs(60);

/// A source with one split. Its reader blocks until `release` closes.
#[derive(Clone)]
struct SingleSplitSource {
    is_found: bool,
    /// Receives a message for each snapshot of the enumerator.
    snapshots: Sender<()>,
    /// Takes one message when the reader begins.
    release: Receiver<()>,
}

impl Source for SingleSplitSource {
    type Out = u64;
    type Split = u64;
    type Enumerator = Self;
    type Reader = Self;

    fn boundedness(&self) -> Boundedness {
        Boundedness::Unbounded
    }

    fn enumerator(&self, _readers: u32, _restored: Option<()>) -> Result<Self, UserError> {
        Ok(self.clone())
    }

    fn reader(&self, _split: u64) -> Result<Self, UserError> {
        self.release.iter().for_each(drop);
        Ok(self.clone())
    }
}

impl SplitEnumerator for SingleSplitSource {
    type Split = u64;
    type State = ();

    fn state(&self) {
        self.snapshots.send(()).unwrap();
    }

    fn discover(&mut self) -> Result<Discovery<u64>, UserError> {
        let was_found = std::mem::replace(&mut self.is_found, true);
        Ok(if was_found { Discovery::Wait(HOUR) } else { Discovery::Splits(vec![0]) })
    }
}

impl SplitReader for SingleSplitSource {
    type Out = u64;
    type Split = u64;

    fn read<O: SourceOutput<u64>>(&mut self, _out: &mut O) -> Result<Reading, UserError> {
        Ok(Reading::Wait(HOUR))
    }

    fn split(&self) -> u64 {
        0
    }
}

#[test]
fn checkpoint_trigger_during_a_blocked_send_is_not_lost() {
    let folder = tempfile::tempdir().unwrap();
    let (snapshots, taken) = bounded(4 * ROOM_MAX);
    let (hold, release) = bounded(0);
    let source = SingleSplitSource { is_found: false, snapshots, release };
    let mut builder = FlowBuilder::new(Counters::default());
    let (vertex, _, numbers) = add_source(&mut builder, ("Source", Vec::new()), 1, source, NoTimes);
    builder.add_operator(vertex, "Sink", Vec::new());
    builder.end_in_sink(vertex, numbers, DiscardSink);
    let flow = builder.build(RuntimeMode::Streaming).unwrap();
    let settings = CheckpointSettings {
        directory: folder.path().join("checkpoints").display().to_string(),
        ..CheckpointSettings::default()
    };
    let deployment = deployment(&flow, AttemptNumber(0));
    let (executor, events) = executor(flow);
    let mut executor = executor.with_checkpoints(Some(&settings));
    executor.deploy(&deployment);
    hold.send(()).unwrap();

    // Barriers fill the channel to the blocked reader, until the enumerator blocks too and leaves a trigger unanswered.
    let mut checkpoint = 0;
    loop {
        checkpoint += 1;
        executor.checkpoint(&command(CheckpointAction::Trigger(CheckpointKind::Periodic), checkpoint, &deployment));
        if taken.recv_timeout(Duration::from_millis(300)).is_err() {
            break;
        }
    }
    drop(hold);
    taken.recv_timeout(DEADLINE).expect("the enumerator takes the last checkpoint");
    acknowledged(&events, &deployment, checkpoint, &mut BTreeMap::new());
}
