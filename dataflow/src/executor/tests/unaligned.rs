//! Tests of checkpoints under backpressure from a blocked sink.

use std::sync::atomic::AtomicU64;
use std::time::Duration;

use crossbeam_channel::Sender;
use tidemill_model::checkpoint::{CheckpointKind, CheckpointingMode};
use tidemill_model::id::CheckpointId;
use tidemill_storage::CheckpointStorage;

use super::*;
use crate::checkpoint::RestoredSnapshots;
use crate::engine::in_flight::InFlightElements;
use crate::engine::snapshot::StateId;
use crate::network::WireElement;
use crate::push::Push;
use crate::record::{ControlElement, Timestamp, decode_batch};
use crate::sink::Sink;

const PRODUCERS: u32 = 2;

/// Records in flight before the checkpoint is triggered: half the channels' capacity.
const UNDER_WAY: u64 = PRODUCERS as u64 * 8 * 1024;

/// A sink that blocks once `UNDER_WAY` records are in flight, until released. It reports its record count at each
/// barrier.
#[derive(Clone)]
struct StuckSink {
    /// Records emitted by all producers.
    emitted: Arc<AtomicU64>,
    /// The sink's record count when it blocked, or 0 before that.
    stuck_at: Arc<AtomicU64>,
    released: Receiver<()>,
    at_barrier: Sender<u64>,
}

struct StuckWriter {
    sink: StuckSink,
    count: u64,
}

impl Sink<u64> for StuckSink {
    type Writer = StuckWriter;

    fn open(&self, _setup: &TaskSetup) -> Result<StuckWriter, Failure> {
        Ok(StuckWriter { sink: self.clone(), count: 0 })
    }
}

impl Push<u64> for StuckWriter {
    fn push(&mut self, _record: u64, _time: Timestamp) -> Result<(), TaskStopped> {
        self.count += 1;
        let StuckSink { emitted, stuck_at, released, .. } = &self.sink;
        if emitted.load(Ordering::Relaxed) >= self.count + UNDER_WAY && stuck_at.load(Ordering::Relaxed) == 0 {
            stuck_at.store(self.count, Ordering::Relaxed);
            // The test releases the sink by dropping the sender.
            let _ = released.recv();
        }
        Ok(())
    }

    fn control(&mut self, control: ControlElement) -> Result<(), TaskStopped> {
        if let ControlElement::Barrier(_) = control {
            self.sink.at_barrier.send(self.count).unwrap();
        }
        Ok(())
    }

    fn flush(&mut self) -> Result<(), TaskStopped> {
        Ok(())
    }
}

fn stuck(sink: StuckSink) -> Flow {
    let mut builder = FlowBuilder::new(Counters::default());
    let source = builder.add_vertex(PRODUCERS);
    let operator = builder.add_operator(source, "Source", Vec::new());
    builder.mark_unbounded(operator);
    let map = builder.add_operator(source, "Map", Vec::new());
    let emitted = Arc::clone(&sink.emitted);
    let count = move |number: u64| {
        emitted.fetch_add(1, Ordering::Relaxed);
        number
    };
    let numbers = Map::new(FromSource::new(SequenceSource::new(0, None, None)), count, map);
    let key = ComputedKey::new(|number: &u64| *number % 16);
    let keyed = builder.exchange_by_key(source, numbers, key.clone(), |_: &mut u64, _| (), 1);
    let operator = builder.add_operator(keyed, "Reduce", Vec::new());
    builder.end_in_sink(keyed, Rolling::new(key, ReduceFunction(|_: &mut u64, _: u64| ()), operator), sink);
    builder.build(RuntimeMode::Streaming).unwrap()
}

/// Counts a snapshot's in-flight records on all channels.
fn records_in_flight(restored: &RestoredSnapshots) -> usize {
    let ids: Vec<StateId> = restored.states().filter(|id| id.name.starts_with("in flight from")).cloned().collect();
    let values = ids.iter().flat_map(|id| restored.values_of_any_type(id).unwrap());
    let elements = values.flat_map(|value| InFlightElements::decode(&value.bytes).unwrap());
    let count = |element| {
        let WireElement::Batch(batch) = element else { panic!("no {element:?} was sent") };
        decode_batch::<u64>(&batch).unwrap().records.len()
    };
    elements.map(|(_, element)| count(element)).sum()
}

/// Record counts of a checkpoint triggered while the sink was blocked.
struct CheckpointCounts {
    /// Records emitted before the trigger.
    emitted: u64,
    /// Records received by the sink when it blocked.
    stuck_at: u64,
    /// Records received by the sink at its snapshot.
    at_barrier: u64,
    in_flight: usize,
}

fn checkpoint_of_full_channels(kind: CheckpointKind, unaligned_after: Option<Duration>) -> CheckpointCounts {
    let folder = tempfile::tempdir().unwrap();
    let directory = folder.path().display().to_string();
    let (release, released) = bounded::<()>(0);
    let (at_barrier_tx, at_barrier) = bounded(1);
    let emitted = Arc::<AtomicU64>::default();
    let stuck_at = Arc::<AtomicU64>::default();
    let counted = Arc::clone(&emitted);
    let seen = Arc::clone(&stuck_at);
    let flow = stuck(StuckSink { emitted: counted, stuck_at: seen, released, at_barrier: at_barrier_tx });
    let deployment = deployment(&flow, AttemptNumber(0));
    let mode = CheckpointingMode::ExactlyOnce;
    let settings =
        CheckpointSettings { directory: directory.clone(), mode, unaligned_after, ..CheckpointSettings::default() };
    let (executor, events) = executor(flow);
    let mut executor = executor.with_checkpoints(Some(&settings));
    executor.deploy(&deployment);
    while stuck_at.load(Ordering::Relaxed) == 0 {
        std::thread::yield_now();
    }
    let before = emitted.load(Ordering::Relaxed);
    let action = CheckpointAction::Trigger(kind);
    let checkpoint = CheckpointId(1);
    executor.checkpoint(&CheckpointCommand { action, checkpoint, attempts: deployment.start.clone(), suspends: false });
    drop(release);
    let mut sink = None;
    let mut acknowledged = 0;
    while acknowledged < deployment.start.len() {
        if let ExecutorEvent::Checkpoint(CheckpointReport { attempt, outcome, .. }) = events.recv().unwrap() {
            let CheckpointOutcome::Acknowledged(state) = outcome else { panic!("{attempt}: {outcome:?}") };
            acknowledged += 1;
            sink = if attempt.vertex.vertex.0 > 0 { Some(state) } else { sink };
        }
    }
    executor.cancel(&deployment.start);
    let storage = CheckpointStorage::open(&directory).unwrap().job(job());
    let restored = RestoredSnapshots::of_one(sink.unwrap(), &storage).unwrap();
    CheckpointCounts {
        emitted: before,
        stuck_at: stuck_at.load(Ordering::Relaxed),
        at_barrier: at_barrier.recv().unwrap(),
        in_flight: records_in_flight(&restored),
    }
}

#[test]
fn aligned_checkpoint_waits_for_in_flight_records() {
    let periodic = CheckpointKind::Periodic;
    let savepoint = CheckpointKind::Savepoint;
    // Snapshots stay aligned until the timeout expires. Savepoints always stay aligned.
    let late = Some(Duration::from_secs(100_000));
    for (kind, unaligned_after) in [(periodic, None), (periodic, late), (savepoint, Some(Duration::ZERO))] {
        let taken = checkpoint_of_full_channels(kind, unaligned_after);
        assert!(taken.at_barrier >= taken.emitted, "{} of {} are processed", taken.at_barrier, taken.emitted);
        assert_eq!(taken.in_flight, 0);
    }
}

#[test]
fn unaligned_checkpoint_overtakes_in_flight_records() {
    let taken = checkpoint_of_full_channels(CheckpointKind::Periodic, Some(Duration::ZERO));
    // The sink finishes its current piece, and one more batch, before it reads its mail.
    let before = taken.at_barrier - taken.stuck_at;
    assert!(before < UNDER_WAY / 4, "{before} records had to be processed before");
    let kept = taken.at_barrier + u64::try_from(taken.in_flight).unwrap();
    assert!(kept >= taken.emitted, "{} of {} are part of it", kept, taken.emitted);
}
