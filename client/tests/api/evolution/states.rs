//! Tests of adding or removing a time to live, and of reusing a name for another kind of state. All fields have
//! defaults, so incompatible state could silently decode as empty.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tidemill::testing::TestStream;
use tidemill::{
    Aggregate, AggregatingState, Collector, DataStream, KeyedContext, KeyedProcessFunction, ListState, MapState, Pipe,
    ReducingState, StateDescriptor, StateRegistry, TimeToLive, UserError, ValueState,
};

use super::{RestoreSetup, places};

#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
struct Account {
    visits: u64,
    total: i64,
}

impl Account {
    fn add(&mut self, amount: i64) {
        self.visits += 1;
        self.total += amount;
    }
}

#[derive(Clone)]
struct Sum;

impl Aggregate<i64> for Sum {
    type Accumulator = Account;
    type Out = Account;

    fn create(&mut self) -> Account {
        Account::default()
    }

    fn add(&mut self, account: &mut Account, amount: i64) {
        account.add(amount);
    }

    fn merge(&mut self, _account: &mut Account, _other: Account) {}

    fn result(&mut self, account: Account) -> Account {
        account
    }
}

/// Adds each record to every kind of state and emits the states' contents.
#[derive(Clone, Default)]
struct AllStateKindsFunction {
    time_to_live: Option<TimeToLive>,
    value: ValueState<Account>,
    list: ListState<Account>,
    map: MapState<i64, Account>,
    reducing: ReducingState<Account>,
    aggregating: AggregatingState<i64, Sum>,
}

/// Amounts in the list and the map, and the totals of the other three states.
type StateContents = (Vec<i64>, Vec<i64>, [i64; 3]);

impl KeyedProcessFunction<(), i64> for AllStateKindsFunction {
    type Out = StateContents;

    fn open(&mut self, states: &mut StateRegistry<'_, ()>) -> Result<(), UserError> {
        let time_to_live = self.time_to_live;
        let state = |name: &str| match time_to_live {
            Some(time_to_live) => StateDescriptor::new(name).with_time_to_live(time_to_live),
            None => name.into(),
        };
        self.value = states.value(state("value"))?;
        self.list = states.list(state("list"))?;
        self.map = states.map(state("map"))?;
        self.reducing = states.reducing(state("reducing"), |all, one: Account| all.add(one.total))?;
        self.aggregating = states.aggregating(state("aggregating"), Sum)?;
        Ok(())
    }

    fn process(
        &mut self,
        amount: i64,
        context: &mut KeyedContext<'_, ()>,
        out: &mut Collector<StateContents>,
    ) -> Result<(), UserError> {
        let one = Account { visits: 1, total: amount };
        self.value.get_or_insert_with(context, Account::default).add(amount);
        self.list.add(context, one.clone());
        self.map.put(context, amount, one.clone());
        self.reducing.add(context, one);
        self.aggregating.add(context, amount);
        let total = |account: Option<Account>| account.map_or(0, |account| account.total);
        let totals = [
            total(self.value.get(context).cloned()),
            total(self.reducing.get(context).cloned()),
            total(self.aggregating.get(context)),
        ];
        let list = self.list.get(context).iter().map(|one| one.total).collect();
        out.emit((list, self.map.iter(context).map(|(_, one)| one.total).collect(), totals));
        Ok(())
    }
}

fn ten() -> Option<TimeToLive> {
    Some(TimeToLive::new(Duration::from_secs(10)))
}

fn everything(
    amounts: TestStream<i64>,
    time_to_live: Option<TimeToLive>,
) -> DataStream<impl Pipe<Out = StateContents> + use<>> {
    amounts
        .key_by(|_| ())
        .process(AllStateKindsFunction { time_to_live, ..AllStateKindsFunction::default() })
        .uid("everything")
}

#[test]
fn removing_a_ttl_keeps_the_state() {
    for places in places() {
        let mut job = places.before(|amounts| everything(amounts, ten()));
        job.push([(0, 1)]);
        job.job.set_processing_time(5_000).unwrap();
        job.push([(0, 10)]);
        // The first list and map entries expire without being accessed.
        job.job.set_processing_time(12_000).unwrap();
        places.save(job);
        let mut job = places.after(&[], |amounts| everything(amounts, None));
        job.job.set_processing_time(90_000).unwrap();
        job.push([(0, 100)]);
        assert_eq!(job.records(), [(vec![10, 100], vec![10, 100], [111; 3])]);
    }
}

#[test]
fn added_ttl_starts_at_the_restore() {
    for places in places() {
        let mut job = places.before(|amounts| everything(amounts, None));
        job.job.set_processing_time(50_000).unwrap();
        job.push([(0, 1)]);
        places.save(job);
        let mut job = places.after(&[], |amounts| everything(amounts, ten()));
        job.job.set_processing_time(9_000).unwrap();
        job.push([(0, 10)]);
        job.job.set_processing_time(11_000).unwrap();
        job.push([(0, 100)]);
        let held = [(vec![1, 10], vec![1, 10], [11; 3]), (vec![10, 100], vec![10, 100], [111; 3])];
        assert_eq!(job.records(), held);
    }
}

#[test]
fn longer_ttl_does_not_revive_expired_state() {
    for places in places() {
        let mut job = places.before(|amounts| everything(amounts, ten()));
        job.push([(0, 1)]);
        job.job.set_processing_time(11_000).unwrap();
        places.save(job);
        let longer = Some(TimeToLive::new(Duration::from_secs(1_000)));
        let mut job = places.after(&[], |amounts| everything(amounts, longer));
        job.job.set_processing_time(12_000).unwrap();
        job.push([(0, 100)]);
        assert_eq!(job.records(), [(vec![100], vec![100], [100; 3])]);
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum StateKind {
    Value,
    List,
    Map,
    Reducing,
    Aggregating,
    /// Reducing state with a different value type.
    OtherReducing,
}

/// A type that shares no field with [`Account`].
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
struct IncompatibleState {
    seen: Vec<String>,
}

#[derive(Clone)]
struct StateDeclaringFunction(StateKind);

impl KeyedProcessFunction<(), i64> for StateDeclaringFunction {
    type Out = i64;

    fn open(&mut self, states: &mut StateRegistry<'_, ()>) -> Result<(), UserError> {
        let asked = match self.0 {
            StateKind::Value => states.value::<Account>("state").map(|_| ()),
            StateKind::List => states.list::<Account>("state").map(|_| ()),
            StateKind::Map => states.map::<i64, Account>("state").map(|_| ()),
            StateKind::Reducing => states.reducing("state", |_, _: Account| ()).map(|_| ()),
            StateKind::Aggregating => states.aggregating::<i64, _>("state", Sum).map(|_| ()),
            StateKind::OtherReducing => states.reducing("state", |_, _: IncompatibleState| ()).map(|_| ()),
        };
        Ok(asked?)
    }

    fn process(&mut self, _: i64, _: &mut KeyedContext<'_, ()>, _: &mut Collector<i64>) -> Result<(), UserError> {
        Ok(())
    }
}

#[test]
fn changed_state_kind_is_refused() {
    let one_value = [StateKind::Value, StateKind::Reducing, StateKind::Aggregating];
    for before in [StateKind::Value, StateKind::List, StateKind::Map, StateKind::Reducing, StateKind::Aggregating] {
        let places = RestoreSetup::new((super::BACKENDS[0], super::BACKENDS[0]), (1, 1));
        let mut job =
            places.before(|amounts| amounts.key_by(|_| ()).process(StateDeclaringFunction(before)).uid("asking"));
        job.push([(0, 1)]);
        places.save(job);
        for after in [
            StateKind::Value,
            StateKind::List,
            StateKind::Map,
            StateKind::Reducing,
            StateKind::Aggregating,
            StateKind::OtherReducing,
        ] {
            let mut job = places
                .after(&[], |amounts| amounts.key_by(|_| ()).process(StateDeclaringFunction(after)).uid("asking"));
            let goes_on = before == after
                || one_value.contains(&before) && one_value.contains(&after)
                || (before, after) == (StateKind::Reducing, StateKind::OtherReducing);
            if goes_on {
                job.push([(0, 1)]);
                continue;
            }
            let refused = job.refused();
            let old = format!("{before:?}").to_lowercase();
            let told = ["state \"state\" of operator \"asking\"", &format!("the stored {old}"), "cannot be converted"];
            for part in told {
                assert!(refused.contains(part), "{part:?} is told in {refused}");
            }
        }
    }
}
