//! Tests of records and state with a `#[serde(skip)]` field.

use tidemill::{StateDescriptor, TimeToLive, ValueState};

use super::*;

const CAUTIOUS: &str = "-Dstate.reset-skipped-fields=false";

#[derive(Clone, serde::Serialize, serde::Deserialize)]
struct Payment {
    account: u64,
    #[serde(skip)]
    cents: u64,
}

#[test]
fn records_with_skipped_fields_stay_in_memory() {
    for options in modes() {
        let env = environment(&[options, &["-Dstate.memory.fixed-per-slot=200kb"]].concat());
        let payments = || events(&env).map(|(_, number)| Payment { account: number % 10_000, cents: 1 });
        let add = |sum: &mut u64, payment: Payment| *sum += payment.cents;
        let windows = payments().key_by(|it| it.account).window(Windows::tumbling(60 * SECOND)).fold(0, add).collect();
        let first = payments().key_by(|it| it.account).distinct().map(|payment| payment.cents).collect();
        let ended = env.execute("skipped fields").unwrap();
        assert_eq!(ended.collected(&windows).unwrap().iter().map(|(_, sum)| sum).sum::<u64>(), EVENTS);
        assert_eq!(ended.collected(&first).unwrap(), [1; 10_000]);
    }
}

#[derive(Clone, Copy, serde::Serialize, serde::Deserialize)]
struct Marked<M: Default> {
    account: u64,
    cents: u32,
    #[serde(skip)]
    mark: M,
}

/// Counts the records that reach a window with their mark, with much memory and with little.
fn marked_records<M: Default + From<bool> + Into<u64> + Clone + Send + Sync + 'static>(options: &[&str]) -> [u64; 2] {
    ["-Dstate.memory.fixed-per-slot=1gb", "-Dstate.memory.fixed-per-slot=200kb"].map(|memory| {
        let env = environment(&[options, &[memory]].concat());
        let marked = events(&env).map(|(_, number)| Marked { account: number % 10_000, cents: 1, mark: M::from(true) });
        let windows = marked.key_by(|it| it.account).window(Windows::tumbling(60 * SECOND));
        let sums = windows.fold(0, |sum: &mut u64, it: Marked<M>| *sum += it.mark.into()).collect();
        env.execute("marks").unwrap().collected(&sums).unwrap().iter().map(|(_, sum)| sum).sum()
    })
}

#[test]
fn skipped_field_in_padding_is_reset_only_by_the_disk() {
    for options in modes() {
        assert_eq!(marked_records::<bool>(options), [EVENTS; 2]);
        let [ample, little] = marked_records::<u8>(options);
        assert!(ample == EVENTS && little < EVENTS, "{ample} {little}");
    }
}

#[test]
fn cautious_job_keeps_a_skipped_field_in_padding() {
    check(&[BATCH, CAUTIOUS], |env| {
        let first = Marked { account: 0, cents: 0, mark: 0_u8 };
        let marks = events(env).key_by_ref(customer).fold(first, |held, _| held.mark = held.mark.wrapping_add(1));
        marks.map(|(key, held)| (key, held.mark)).boxed()
    });
}

/// Counts the records in its skipped field, and sums up those counts.
type Tally = Marked<u64>;

const NO_TALLY: Tally = Marked { account: 0, cents: 0, mark: 0 };

fn tally(tally: &mut Tally, _: Event) {
    tally.mark += 1;
    tally.account += tally.mark;
}

fn shown((key, tally): (String, Tally)) -> (String, u64, u64) {
    (key, tally.account, tally.mark)
}

fn merge(into: &mut Tally, from: Tally) {
    into.account += from.account + from.mark;
}

fn window_tallies(events: BoxedStream<Event>, size: Duration, slide: Duration) -> BoxedStream<(String, u64, u64)> {
    let windows = events.key_by_ref(customer).window(Windows::sliding(size, slide));
    windows.fold_merging(NO_TALLY, tally, merge).map(shown).boxed()
}

fn tallies(env: &Environment) -> BoxedStream<(String, u64, u64)> {
    events(env).key_by_ref(customer).fold(NO_TALLY, tally).map(shown).boxed()
}

#[test]
fn spilled_windows_keep_their_skipped_fields() {
    for options in modes() {
        check(options, |env| window_tallies(events(env), 12 * SECOND, 12 * SECOND));
        check(options, |env| window_tallies(events(env), 15 * SECOND, 5 * SECOND));
    }
}

#[derive(Clone, serde::Serialize, serde::Deserialize)]
struct Counted {
    account: u64,
    cents: u32,
    #[serde(skip, default = "one")]
    count: u64,
}

fn one() -> u64 {
    1
}

#[test]
fn partial_sum_is_not_lost_in_a_skipped_field() {
    let env = environment(&[BATCH]);
    let keyed = || {
        let nine = events(&env).filter(|event| event.1 < 9);
        nine.map(|_| Counted { account: 0, cents: 0, count: 1 }).key_by(|it| it.account)
    };
    let rolling = keyed().sum(|it| &mut it.count).map(|sum| sum.count).collect();
    let windowed = keyed().window(Windows::tumbling(SECOND)).sum(|it| &mut it.count).map(|sum| sum.count).collect();
    let ended = env.execute("partial sums").unwrap();
    assert_eq!(ended.collected(&rolling).unwrap(), [9]);
    assert_eq!(ended.collected(&windowed).unwrap(), [9]);
}

#[test]
fn too_many_panes_keep_their_skipped_fields() {
    check(&[STREAMING], |env| {
        let held_back = WatermarkStrategy::bounded_out_of_orderness(60 * SECOND, |event: &Event| event.1.cast_signed());
        let few_keys = events(env).map(|(_, number)| (String::new(), number));
        let few_keys = few_keys.assign_timestamps_and_watermarks(held_back).boxed();
        window_tallies(few_keys, Duration::from_millis(7), Duration::from_millis(7))
    });
}

/// Keeps a tally in each kind of state.
#[derive(Clone, Default)]
struct TallyEverywhere {
    expiring: ValueState<Tally>,
    list: ListState<Tally>,
    map: MapState<u8, Tally>,
    expiring_map: MapState<u8, Tally>,
}

impl KeyedProcessFunction<String, Event> for TallyEverywhere {
    type Out = (u64, [Option<u64>; 4]);

    fn open(&mut self, states: &mut StateRegistry<'_, String>) -> Result<(), UserError> {
        let expiring = |name: &str| StateDescriptor::new(name).with_time_to_live(TimeToLive::new(3600 * SECOND));
        self.expiring = states.value(expiring("value"))?;
        self.list = states.list("list")?;
        self.map = states.map("map")?;
        self.expiring_map = states.map(expiring("expiring map"))?;
        Ok(())
    }

    fn process(
        &mut self,
        (_, number): Event,
        context: &mut KeyedContext<'_, String>,
        out: &mut Collector<Self::Out>,
    ) -> Result<(), UserError> {
        let marks = [
            self.expiring.get(context).map(|it| it.mark),
            self.list.get(context).last().map(|it| it.mark),
            self.map.get(context, &0).map(|it| it.mark),
            self.expiring_map.get(context, &0).map(|it| it.mark),
        ];
        out.emit((number, marks));
        let marked = Tally { mark: 1, ..NO_TALLY };
        self.expiring.set(context, marked);
        self.list.add(context, marked);
        self.map.put(context, 0, marked);
        self.expiring_map.put(context, 0, marked);
        Ok(())
    }
}

#[test]
fn deferred_state_keeps_its_skipped_fields() {
    check(&[BATCH], tallies);
    check(&[BATCH], |env| {
        let sessions = events(env).key_by_ref(customer).window(Windows::session(3 * SECOND));
        sessions.fold_merging(NO_TALLY, tally, merge).map(shown).boxed()
    });
    check(&[BATCH], |env| events(env).key_by_ref(customer).process(TallyEverywhere::default()).boxed());
}

#[test]
fn state_with_a_skipped_field_moves_only_if_allowed() {
    let run = |options: &[&str]| {
        let env = environment(&[&[STREAMING], options].concat());
        let results = tallies(&env).collect();
        sorted(env.execute("tallies").unwrap().collected(&results).unwrap())
    };
    let little = "-Dstate.memory.fixed-per-slot=200kb";
    let expected = run(&[]);
    assert!(run(&[little]) == expected);
    let has_moved = run(&[little, "-Dstate.reset-skipped-fields=true"]) != expected;
    assert_eq!(has_moved, cfg!(feature = "rocksdb"));
}
