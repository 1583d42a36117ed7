//! Tests upgrades of types without a digest, of which one rare key has a value that the new type may not keep.

use rust_decimal::Decimal;
use serde::{Deserialize, Serialize};
use tidemill_model::checkpoint::CheckpointKind;
use tidemill_model::job::StateBackend;
use tidemill_model::job_graph::JobGraph;
use tidemill_model::protocol::StateDifference;
use tidemill_model::savepoint::UnclaimedStatePolicy::{self, Leave, Refuse};

use super::generations::{Generation, new_flow, operator, sequence};
use super::savepoints::{failure, settings};
use super::*;
use crate::function::{Collector, KeyedContext, KeyedProcessFunction, StateRegistry};
use crate::operator::KeyedProcess;
use crate::record::Data;
use crate::sink::UserError;
use crate::state_check::{check_savepoint, check_upgrade};

#[derive(Debug, Clone, Copy)]
enum Version {
    First,
    Renamed,
    Aliased,
    Removed,
    Narrow,
}

type Step = Arc<dyn Fn(&mut KeyedContext<'_, u64>) + Send + Sync>;

#[derive(Clone)]
struct Accounts(Version, Option<Step>);

/// Gives the key 0 a coupon and many visits. It never returns.
fn holder<V: Data>(states: &mut StateRegistry<'_, u64>) -> Result<Step, UserError> {
    let state = states.value::<V>("account")?;
    Ok(Arc::new(move |context| {
        let rare = r#"{"total": "1.50", "visits": 300, "coupon": "X"}"#;
        let json = if *context.key() == 0 { rare } else { r#"{"total": "0", "visits": 1}"# };
        state.set(context, serde_json::from_str(json).unwrap());
    }))
}

impl KeyedProcessFunction<u64, u64> for Accounts {
    type Out = u64;

    fn open(&mut self, states: &mut StateRegistry<'_, u64>) -> Result<(), UserError> {
        // All types have the same path, as in several builds of one program.
        macro_rules! account {
            ($($fields:tt)*) => {{
                #[derive(Clone, Serialize, Deserialize)]
                struct Account { total: Decimal, $($fields)* }
                holder::<Account>(states)?
            }};
        }
        self.1 = Some(match self.0 {
            Version::First => account!(visits: u64, coupon: Option<String>),
            Version::Renamed => account!(visits: u64, voucher: Option<String>),
            Version::Aliased => account!(visits: u64, #[serde(alias = "coupon")] voucher: Option<String>),
            Version::Removed => account!(visits: u64),
            Version::Narrow => account!(visits: u8, coupon: Option<String>),
        });
        Ok(())
    }

    fn process(
        &mut self,
        key: u64,
        context: &mut KeyedContext<'_, u64>,
        out: &mut Collector<u64>,
    ) -> Result<(), UserError> {
        self.1.as_ref().ok_or("the function is not open")?(context);
        out.emit(key);
        Ok(())
    }
}

fn flow(version: Version) -> FlowBuilder {
    let mut flow = new_flow();
    let (source, numbers) = sequence(&mut flow, "numbers", 1, None);
    let vertex = flow.add_vertex(1);
    let key = ComputedKey::new(|number: &u64| *number);
    flow.exchange_hashed(source, numbers, key.clone(), vertex);
    let processed = KeyedProcess::new(key, Accounts(version, None), operator(&mut flow, vertex, "accounts"));
    flow.end_in_sink(vertex, processed, DiscardSink);
    flow
}

/// The first version, after its snapshot.
struct Stored {
    folder: tempfile::TempDir,
    backend: StateBackend,
    graph: JobGraph,
}

impl Stored {
    fn new(backend: StateBackend, kind: CheckpointKind) -> Self {
        let graph = flow(Version::First).build(RuntimeMode::Streaming).unwrap().graph().clone();
        let stored = Self { folder: tempfile::tempdir().unwrap(), backend, graph };
        let mut job = stored.start(Version::First, 0, Refuse);
        job.await_output();
        job.hold(kind, 1);
        job.kill();
        stored
    }

    fn start(&self, version: Version, attempt: u32, unclaimed: UnclaimedStatePolicy) -> Generation {
        let mut job = Generation::new(self.folder.path(), flow(version), attempt);
        job.executor = job.executor.with_state(self.backend, self.folder.path(), 0);
        job.deployment.inheritance.unclaimed = unclaimed;
        job.start()
    }

    fn check(&self, version: Version, unclaimed: UnclaimedStatePolicy) -> Result<StateDifference, String> {
        let flow = Arc::new(flow(version).build(RuntimeMode::Streaming).unwrap());
        let checked = check_upgrade(&flow, &self.graph, &self.sample(unclaimed));
        checked.map(Option::unwrap).map_err(|failure| failure.message)
    }

    /// Checks a new job that starts from the snapshot, and counts the losses that it names.
    fn check_start(&self, version: Version, unclaimed: UnclaimedStatePolicy) -> Result<usize, String> {
        let flow = Arc::new(flow(version).build(RuntimeMode::Streaming).unwrap());
        let checked = check_savepoint(&flow, &self.sample(unclaimed));
        checked.map(|doubtful| doubtful.dropped.len()).map_err(|failure| failure.message)
    }

    fn sample(&self, unclaimed: UnclaimedStatePolicy) -> SavepointRestore {
        SavepointRestore { path: format!("{}/{}/1", settings(self.folder.path()).directory, job()), unclaimed }
    }
}

#[test]
fn only_an_unchanged_type_without_a_digest_has_a_trial() {
    let stored = Stored::new(StateBackend::Heap, CheckpointKind::Savepoint);
    assert!(stored.check(Version::First, Refuse).unwrap().can_go_back);
    assert!(!stored.check(Version::Aliased, Refuse).unwrap().can_go_back);
}

#[test]
fn upgrade_and_start_name_each_value_that_they_would_drop() {
    let stored = Stored::new(StateBackend::Heap, CheckpointKind::Savepoint);
    let refusal = stored.check(Version::Renamed, Refuse).unwrap_err();
    assert!(refusal.contains("drops the stored field `coupon`"), "{refusal}");
    assert_eq!(stored.check_start(Version::Renamed, Refuse), Err(refusal));
    for (version, unclaimed) in [(Version::Renamed, Leave), (Version::Removed, Refuse)] {
        let StateDifference { reason, can_go_back } = stored.check(version, unclaimed).unwrap();
        assert!(reason.contains("the stored field `coupon`") && !can_go_back, "{reason}");
        assert_eq!(stored.check_start(version, unclaimed), Ok(1));
    }
}

#[test]
fn restore_checks_every_value_before_any_record() {
    let mut places = vec![(StateBackend::Heap, CheckpointKind::Savepoint)];
    places.extend(
        cfg!(feature = "rocksdb")
            .then_some((StateBackend::RocksDb { slot_memory_bytes: Some(4 << 20) }, CheckpointKind::Periodic)),
    );
    for (backend, kind) in places {
        let stored = Stored::new(backend, kind);
        for (version, words) in [(Version::Renamed, "drops the stored field `coupon`"), (Version::Narrow, "300")] {
            let job = stored.start(version, 1, Refuse);
            let failure = failure(&job.events);
            assert!(failure.message.contains(words) && !failure.kind.recoverable(), "{backend:?}: {failure}");
            job.kill();
        }
        for (version, unclaimed) in [(Version::Renamed, Leave), (Version::Removed, Refuse), (Version::Aliased, Refuse)]
        {
            let job = stored.start(version, 1, unclaimed);
            job.await_output();
            job.kill();
        }
    }
}
