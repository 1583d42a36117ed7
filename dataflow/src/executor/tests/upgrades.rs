//! Tests which changed programs may take over a job's state, in the planner and in the successor.

use serde::{Deserialize, Serialize};
use tidemill_model::checkpoint::CheckpointKind::{self, Periodic, Savepoint};
use tidemill_model::job_graph::JobGraph;
use tidemill_model::savepoint::UnclaimedStatePolicy::{self, Leave, Refuse};

use super::checkpoints::acknowledged;
use super::generations::{FileMode, Generation, add_files, endless_files, new_flow, operator, sequence};
use super::savepoints::{failure, settings};
use super::*;
use crate::function::{Collector, KeyedContext, KeyedProcessFunction, StateRegistry};
use crate::operator::KeyedProcess;
use crate::sink::UserError;
use crate::state::{StateDescriptor, TimeToLive};
use crate::state_check::{check_savepoint, check_upgrade};

/// A job that has taken checkpoint 1.
struct Predecessor {
    folder: tempfile::TempDir,
    graph: JobGraph,
}

impl Predecessor {
    /// Holds a job. With the `kind` `None`, all subtasks finish first.
    fn new(flow: FlowBuilder, kind: Option<CheckpointKind>) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let mut job = Generation::new(folder.path(), flow, 0).start();
        match kind {
            Some(_) => job.await_output(),
            None => drop(acknowledged(&job.events, &job.deployment, 1, &mut job.finished)),
        }
        job.hold(kind.unwrap_or(Savepoint), 1);
        let graph = job.executor.flow.graph().clone();
        job.kill();
        Self { folder, graph }
    }

    fn sample(&self, unclaimed: UnclaimedStatePolicy) -> SavepointRestore {
        SavepointRestore { path: format!("{}/{}/1", settings(self.folder.path()).directory, job()), unclaimed }
    }

    /// Returns the reason for a cold hand-over, if any.
    fn difference(&self, flow: FlowBuilder, unclaimed: UnclaimedStatePolicy) -> Result<Option<String>, String> {
        let flow = Arc::new(flow.build(RuntimeMode::Streaming).unwrap());
        let found = check_upgrade(&flow, &self.graph, &self.sample(unclaimed)).map_err(|failure| failure.message)?;
        Ok(found.map(|difference| difference.reason))
    }

    /// Returns whether the states count as the same.
    fn plan(&self, flow: FlowBuilder, unclaimed: UnclaimedStatePolicy) -> Result<bool, String> {
        self.difference(flow, unclaimed).map(|difference| difference.is_none())
    }

    /// Checks a new job that starts from the checkpoint.
    fn check_start(&self, flow: FlowBuilder) -> Result<(), String> {
        let flow = Arc::new(flow.build(RuntimeMode::Streaming).unwrap());
        let doubtful = check_savepoint(&flow, &self.sample(Refuse)).map_err(|failure| failure.message)?;
        assert_eq!(doubtful, Default::default());
        Ok(())
    }

    fn successor(&self, flow: FlowBuilder, unclaimed: UnclaimedStatePolicy) -> Generation {
        let mut job = Generation::new(self.folder.path(), flow, 1);
        job.deployment.inheritance.unclaimed = unclaimed;
        job.start()
    }

    fn assert_both_refuse(&self, flow: impl Fn() -> FlowBuilder, unclaimed: UnclaimedStatePolicy, reason: &str) {
        for message in
            [self.plan(flow(), unclaimed).unwrap_err(), failure(&self.successor(flow(), unclaimed).events).message]
        {
            assert!(message.contains(reason), "{message}");
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum StateVersion {
    First,
    SwappedFields,
    FurtherState,
    NoState,
    Expiring,
    Untraceable,
    Aliased,
    AliasedWithNewVariant,
}

impl KeyedProcessFunction<u64, u64> for StateVersion {
    type Out = u64;

    fn open(&mut self, states: &mut StateRegistry<'_, u64>) -> Result<(), UserError> {
        // Both types have the same path, as in two builds of one program.
        if *self == Self::SwappedFields {
            #[derive(Clone, Serialize, Deserialize)]
            struct Totals {
                sum: u64,
                count: u64,
            }
            states.value::<Totals>("totals")?;
        } else if *self == Self::Aliased {
            #[derive(Clone, Serialize, Deserialize)]
            enum Totals {
                #[serde(alias = "Trial")]
                Free,
                Paid,
            }
            states.value::<Totals>("totals")?;
        } else if *self == Self::AliasedWithNewVariant {
            #[derive(Clone, Serialize, Deserialize)]
            enum Totals {
                #[serde(alias = "Trial")]
                Free,
                Blocked,
                Paid,
            }
            states.value::<Totals>("totals")?;
        } else if *self != Self::NoState {
            #[derive(Clone, Serialize, Deserialize)]
            struct Totals {
                count: u64,
                sum: u64,
            }
            let time_to_live = (*self == Self::Expiring).then(|| TimeToLive::new(std::time::Duration::from_secs(9)));
            states.value::<Totals>(StateDescriptor { name: "totals".to_owned(), time_to_live })?;
        }
        if *self == Self::FurtherState {
            states.list::<u64>("further")?;
        } else if *self == Self::Untraceable {
            states.value::<serde_json::Value>("further")?;
        }
        Ok(())
    }

    fn process(
        &mut self,
        number: u64,
        _: &mut KeyedContext<'_, u64>,
        out: &mut Collector<u64>,
    ) -> Result<(), UserError> {
        out.emit(number);
        Ok(())
    }
}

fn keyed(uid: &str, version: StateVersion, parallelism: u32) -> FlowBuilder {
    let mut flow = new_flow();
    let (source, numbers) = sequence(&mut flow, "numbers", parallelism, None);
    let (vertex, key) = (flow.add_vertex(parallelism), ComputedKey::new(|number: &u64| *number));
    flow.exchange_hashed(source, numbers, key.clone(), vertex);
    let processed = KeyedProcess::new(key, version, operator(&mut flow, vertex, uid));
    flow.end_in_sink(vertex, processed, DiscardSink);
    flow
}

#[test]
fn only_equal_traceable_states_count_as_the_same() {
    use StateVersion::{Expiring, First, FurtherState, NoState, SwappedFields, Untraceable};
    for old in [First, Expiring, Untraceable] {
        let job = Predecessor::new(keyed("totals", old, 2), Some(Savepoint));
        for new in [First, SwappedFields, NoState, Expiring, if old == Untraceable { old } else { FurtherState }] {
            assert_eq!(
                job.plan(keyed("totals", new, 3), Leave),
                Ok(new == old && old != Untraceable),
                "{old:?} to {new:?}"
            );
        }
    }
}

#[test]
fn moved_fields_and_variants_are_refused_from_a_checkpoint() {
    use StateVersion::{Aliased, AliasedWithNewVariant, First, SwappedFields};
    for (old, new) in [(First, SwappedFields), (Aliased, AliasedWithNewVariant)] {
        let job = Predecessor::new(keyed("totals", old, 2), Some(Periodic));
        job.assert_both_refuse(|| keyed("totals", new, 2), Refuse, "stores them by position");
        let refusal = job.check_start(keyed("totals", new, 2)).unwrap_err();
        assert!(refusal.contains("keep the earlier types until the job runs"), "{refusal}");
        assert_eq!(job.check_start(keyed("totals", old, 3)), Ok(()));
        assert_eq!(job.plan(keyed("totals", old, 2), Refuse), Ok(true));
    }
}

#[test]
fn a_cold_upgrade_names_the_operator_and_the_cause() {
    use StateVersion::{Expiring, First, FurtherState, NoState, SwappedFields};
    let job = Predecessor::new(keyed("totals", First, 2), Some(Savepoint));
    let programs = [SwappedFields, Expiring, FurtherState, NoState].map(|version| keyed("totals", version, 2));
    let programs = programs.into_iter().chain([keyed("renamed", First, 2)]);
    let reasons: Vec<String> = programs.map(|flow| job.difference(flow, Leave).unwrap().unwrap()).collect();
    expect_test::expect![[r#"
        state "totals" of operator "totals" has other types
        state "totals" of operator "totals" has another time to live
        state "further" of operator "totals" is new
        state "totals" of operator "totals" is discarded
        operator "totals" (totals) is removed"#]]
    .assert_eq(&reasons.join("\n"));
}

#[test]
fn state_without_an_operator_is_dropped_only_on_request() {
    let job = Predecessor::new(keyed("totals", StateVersion::First, 2), Some(Savepoint));
    let renamed = || keyed("renamed", StateVersion::First, 2);
    job.assert_both_refuse(renamed, Refuse, "no operator takes the state of \"totals\"");
    assert_eq!(job.plan(renamed(), Leave), Ok(false));
    job.successor(renamed(), Leave).drain();
    let refusal = job.plan(keyed("totals", StateVersion::NoState, 2), Refuse).unwrap_err();
    assert!(refusal.contains("cannot drop state \"totals\""), "{refusal}");
    assert_eq!(job.check_start(keyed("totals", StateVersion::NoState, 2)), Err(refusal));
}

#[test]
fn a_sink_is_removed_only_if_the_hold_commits_its_output() {
    let folder = tempfile::tempdir().unwrap();
    let (out, other) = (folder.path().join("out"), || keyed("totals", StateVersion::First, 1));
    Predecessor::new(endless_files(FileMode::Staged, &out, 1), Some(Savepoint)).assert_both_refuse(
        other,
        Leave,
        "only when the job ends",
    );
    assert_eq!(
        Predecessor::new(endless_files(FileMode::Rolling, &out, 1), Some(Savepoint)).plan(other(), Leave),
        Ok(false)
    );
    let mut bounded = new_flow();
    add_files(&mut bounded, "sink", (FileMode::Rolling, &out), 1, Some(5));
    Predecessor::new(bounded, None).assert_both_refuse(other, Leave, "not yet committed");
}

#[test]
fn staged_output_keeps_its_path_and_its_kind() {
    let folder = tempfile::tempdir().unwrap();
    let flow = |mode, name| endless_files(mode, &folder.path().join(name), 2);
    let job = Predecessor::new(flow(FileMode::Staged, "out"), Some(Savepoint));
    assert_eq!(job.plan(flow(FileMode::Staged, "out"), Refuse), Ok(true));
    assert!(job.plan(flow(FileMode::Staged, "new"), Leave).unwrap_err().contains("keep the path"));
    assert!(job.plan(flow(FileMode::Rolling, "out"), Leave).unwrap_err().contains("another kind of sink"));
    assert!(!folder.path().join("out").exists(), "the planner opens no sink");
}

#[test]
fn keyed_operators_keep_their_key_groups() {
    let flow = |parallelism| keyed("totals", StateVersion::First, parallelism).build(RuntimeMode::Streaming).unwrap();
    let mut running = flow(2);
    running.set_key_groups(|vertex| Some([2, 8][vertex.id.0 as usize])).unwrap();
    let mut wider = flow(8);
    wider.keep_key_groups(running.graph(), None).unwrap();
    assert!(wider.graph().vertices.iter().map(|vertex| vertex.max_parallelism).eq([128, 8]));
    for (parallelism, wanted) in [(9, None), (2, Some(16))] {
        let error = flow(parallelism).keep_key_groups(running.graph(), wanted).unwrap_err().to_string();
        assert!(error.contains("8 key groups of operator \"totals\""), "{error}");
    }
}
