//! Tests upgrades from checkpoints after a change that leaves the digest alone: other collections, or another order.

use std::cmp::Ordering;
use std::collections::{BTreeSet, HashSet};
use std::marker::PhantomData;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tidemill_model::checkpoint::CheckpointKind;
use tidemill_model::id::CheckpointId;
use tidemill_model::job::StateBackend;
use tidemill_model::savepoint::UnclaimedStatePolicy::{Leave, Refuse};
use tidemill_test_servers::until;

use super::generations::{Generation, new_flow, operator, sequence};
use super::savepoints::failure;
use super::*;
use crate::engine::window::{Assigner, FiredWindowContents, PaneSharingMode, WindowDefinition};
use crate::function::{Collector, KeyedContext, KeyedProcessFunction, MapState, StateRegistry, WindowContext};
use crate::operator::KeyedProcess;
use crate::operator::window::{NoSessionGap, Window, WindowFunction};
use crate::push::Push;
use crate::record::{Data, Timestamp};
use crate::sink::UserError;
use crate::source::{Reading, SplitlessReader, SplitlessSource, StartPosition};
use crate::state::StateKind;

const MERGED: &str = "drops stored elements";
/// Enough for every key group to spill.
const KEYS: u64 = 20_000;
const BACKENDS: &[StateBackend] = &[
    StateBackend::Heap,
    #[cfg(feature = "rocksdb")]
    StateBackend::RocksDb { slot_memory_bytes: Some(4 << 20) },
];

/// Fills the map of the key 0, which never returns. Each value has a repeated tag.
struct Shelves<U, V> {
    entries: u64,
    state: Option<MapState<U, V>>,
}

impl<U, V> Clone for Shelves<U, V> {
    fn clone(&self) -> Self {
        Self { entries: self.entries, state: None }
    }
}

fn parsed<T: Data>(json: &str) -> T {
    serde_json::from_str(json).unwrap()
}

impl<U: Ord + Data, V: Data> KeyedProcessFunction<u64, u64> for Shelves<U, V> {
    type Out = u64;

    fn open(&mut self, states: &mut StateRegistry<'_, u64>) -> Result<(), UserError> {
        self.state = Some(states.map("shelves")?);
        Ok(())
    }

    fn process(
        &mut self,
        key: u64,
        context: &mut KeyedContext<'_, u64>,
        out: &mut Collector<u64>,
    ) -> Result<(), UserError> {
        let state = self.state.ok_or("the function is not open")?;
        for entry in (0..self.entries).filter(|_| key == 0) {
            state.put(context, parsed(&entry.to_string()), parsed(r#"{"tags": [5, 5, 7]}"#));
        }
        out.emit(key);
        Ok(())
    }
}

/// Emits each of `KEYS` keys at the time 0, and counts them.
#[derive(Clone, Copy)]
struct Keys(&'static AtomicU64);

impl SplitlessSource for Keys {
    type Out = u64;
    type Reader = Self;

    fn open(&self, _: &TaskContext, _: StartPosition<()>) -> Result<Self, Failure> {
        Ok(*self)
    }
}

impl SplitlessReader<u64> for Keys {
    type Position = ();

    fn position(&self) {}

    fn read<N: Push<u64>>(&mut self, next: &mut N, _: &TaskContext) -> Result<Reading, TaskStopped> {
        let key = self.0.fetch_add(1, SeqCst);
        if key >= KEYS {
            return Ok(Reading::Wait(Duration::from_millis(1)));
        }
        next.push(key, 0).map(|()| Reading::More)
    }
}

/// Holds a repeated tag for the key 0, in windows that do not fire.
#[derive(Clone)]
struct Tagger<V>(PhantomData<V>);

impl<V: Data> WindowFunction<u64, u64> for Tagger<V> {
    type Contents = V;
    type Out = u64;
    const KIND: StateKind = StateKind::Reducing;
    const SHARING: PaneSharingMode = PaneSharingMode::Panes;

    fn first(&mut self, key: u64, _: Timestamp) -> V {
        parsed(if key == 0 { r#"{"tags": [5, 5, 7]}"# } else { r#"{"tags": [5, 7]}"# })
    }

    fn add(&mut self, _: &mut V, _: u64, _: Timestamp) {}

    fn merge(&mut self, _: &mut V, _: V) {}

    fn fire(
        &mut self,
        _: FiredWindowContents<'_, V>,
        _: &mut WindowContext<'_, u64>,
        _: &mut Collector<u64>,
    ) -> Result<(), UserError> {
        Ok(())
    }
}

#[derive(Debug, Clone, Copy)]
enum Version {
    First,
    Set,
    Hashed,
    /// Keys that differ only in their last digit are equal.
    Tens,
    #[cfg(feature = "rocksdb")]
    Descending,
}

#[derive(Clone, Copy)]
enum Holder {
    Map { entries: u64 },
    Windows(Keys),
}

fn flow_of<U: Ord + Data, V: Data>(holder: Holder) -> FlowBuilder {
    let mut flow = new_flow();
    let key = ComputedKey::new(|number: &u64| *number);
    match holder {
        Holder::Map { entries } => {
            let (source, numbers) = sequence(&mut flow, "numbers", 1, None);
            let vertex = flow.add_vertex(1);
            flow.exchange_hashed(source, numbers, key.clone(), vertex);
            let at = operator(&mut flow, vertex, "holder");
            flow.end_in_sink(vertex, KeyedProcess::new(key, Shelves::<U, V> { entries, state: None }, at), DiscardSink);
        }
        Holder::Windows(keys) => {
            let source = flow.add_vertex(1);
            let at = operator(&mut flow, source, "keys");
            flow.mark_assigns_time(at);
            let vertex = flow.add_vertex(1);
            flow.exchange_hashed(source, FromSource::new(keys), key.clone(), vertex);
            let at = operator(&mut flow, vertex, "holder");
            flow.mark_needs_time(at);
            let assigner = Assigner::tumbling(1_000, 0).unwrap();
            let windowing = WindowDefinition::new(assigner, None, 0, PaneSharingMode::Panes).unwrap();
            let windows = Window::new(key, (windowing, NoSessionGap), Tagger::<V>(PhantomData), None, at);
            flow.end_in_sink(vertex, windows, DiscardSink);
        }
    }
    flow
}

fn flow(version: Version, holder: Holder) -> FlowBuilder {
    // All types have the same path, as in several builds of one program.
    macro_rules! with_types {
        ($tags:ty, $rank:expr) => {{
            #[derive(Clone, Serialize, Deserialize)]
            struct Shelf {
                tags: $tags,
            }
            #[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
            struct Place(i64);
            impl PartialOrd for Place {
                fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
                    Some(self.cmp(other))
                }
            }
            impl Ord for Place {
                fn cmp(&self, other: &Self) -> Ordering {
                    let rank: fn(i64) -> i64 = $rank;
                    rank(self.0).cmp(&rank(other.0))
                }
            }
            flow_of::<Place, Shelf>(holder)
        }};
    }
    match version {
        Version::First => with_types!(Vec<u64>, |place| place),
        Version::Set => with_types!(BTreeSet<u64>, |place| place),
        Version::Hashed => with_types!(HashSet<u64>, |place| place),
        Version::Tens => with_types!(Vec<u64>, |place| place / 10),
        #[cfg(feature = "rocksdb")]
        Version::Descending => with_types!(Vec<u64>, |place| -place),
    }
}

struct Job {
    folder: tempfile::TempDir,
    backend: StateBackend,
    holder: Holder,
}

impl Job {
    /// Runs the first version up to a checkpoint.
    fn stored(backend: StateBackend, holder: Holder) -> Self {
        let job = Self { folder: tempfile::tempdir().unwrap(), backend, holder };
        let mut first = job.generation(Version::First, 0).start();
        match holder {
            Holder::Map { .. } => first.await_output(),
            Holder::Windows(keys) => until("all keys are emitted", || keys.0.load(SeqCst) > KEYS),
        }
        first.hold(CheckpointKind::Periodic, 1);
        first.kill();
        job
    }

    fn generation(&self, version: Version, attempt: u32) -> Generation {
        let memory_bytes = matches!(self.holder, Holder::Windows(_)).then_some(1_000);
        let flow = flow(version, self.holder).build(RuntimeMode::Streaming).unwrap().with_state_memory(memory_bytes);
        let mut generation = Generation::of(self.folder.path(), flow, attempt);
        generation.executor = generation.executor.with_state(self.backend, self.folder.path(), 0);
        generation.deployment.inheritance.unclaimed = Refuse;
        generation
    }

    /// Returns a successor that has tried to load the state, and its obstacle.
    fn standby(&self, version: Version) -> (Generation, Option<String>) {
        let mut standby = self.generation(version, 1);
        let (answer, answered) = crossbeam_channel::bounded(1);
        let answer = move |obstacle| answer.send(obstacle).unwrap();
        standby.executor.load(&standby.deployment.schedule, CheckpointId(1), answer);
        (standby, answered.recv().unwrap())
    }
}

fn assert_refused(successor: Generation, words: &str) {
    let successor = successor.start();
    let failure = failure(&successor.events);
    assert!(failure.message.contains(words) && !failure.kind.recoverable(), "{failure}");
    successor.kill();
}

fn assert_runs(successor: Generation) {
    let successor = successor.start();
    successor.await_output();
    successor.kill();
}

#[test]
fn merged_elements_fail_cold_and_warm_upgrades() {
    for backend in BACKENDS {
        let job = Job::stored(*backend, Holder::Map { entries: 20 });
        for version in [Version::Set, Version::Hashed, Version::Tens] {
            assert_refused(job.generation(version, 1), MERGED);
            assert_refused(job.standby(version).0, MERGED);
        }
        let (unchanged, obstacle) = job.standby(Version::First);
        assert_eq!(obstacle, None);
        assert_runs(unchanged);
        let mut allowed = job.generation(Version::Hashed, 1);
        allowed.deployment.inheritance.unclaimed = Leave;
        let mut allowed = allowed.start();
        allowed.hold(CheckpointKind::Periodic, 2);
        allowed.kill();
        // The accepted loss must not come up again, although its key is quiet.
        assert_runs(job.generation(Version::Hashed, 2));
    }
}

#[test]
fn merged_elements_are_found_in_spilled_windows() {
    static RECORDS: AtomicU64 = AtomicU64::new(0);
    let job = Job::stored(StateBackend::Heap, Holder::Windows(Keys(&RECORDS)));
    assert_refused(job.generation(Version::Hashed, 1), MERGED);
}

#[test]
#[cfg(feature = "rocksdb")]
fn large_map_in_another_order_fails_a_warm_upgrade_at_its_start() {
    let job = Job::stored(BACKENDS[1], Holder::Map { entries: 1_000 });
    let (standby, obstacle) = job.standby(Version::Descending);
    assert!(obstacle.is_some_and(|obstacle| obstacle.contains("another order")));
    assert_refused(standby, "another order");
}
