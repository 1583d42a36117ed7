//! Rolling aggregates, and keyed functions with state and timers.

use std::collections::BTreeMap;

use tidemill::{
    Aggregate, AggregatingState, Collector, KeyedContext, KeyedProcessFunction, ListState, MapState, ReducingState,
    StateDescriptor, StateRegistry, TimeDomain, TimeToLive, Timer, UserError, ValueState,
};

use super::windows::AGES;
use crate::events::{Event, key_of};
use crate::reference::{by_key, lines, ms, updates};
use crate::row::{ROW, Row};

/// Length of the intervals that `IntervalSumFunction` sums.
const INTERVAL_MS: i64 = 500;

/// Copies of each value, so that large collections are paged by the time the job is interrupted.
const COPIES: usize = 3;

/// Message for `expect` on a key's minimum or maximum.
pub(super) const SOME: &str = "each key has events";

pub(super) const ROWS: &[Row] = &[
    Row {
        name: "reduce",
        tries: &["DataStream::key_by", "KeyedStream::reduce"],
        run: |job| {
            let texts = job.events("events").map(|event| (event.key, format!("{} ", event.value))).uid("text");
            job.write(texts.key_by(|text| text.0).reduce(|all, text| all.1 += &text.1).uid("reduce"))
        },
        expected: |setting| {
            let text = |events: &[Event]| events.iter().map(|event| format!("{} ", event.value)).collect::<String>();
            updates(setting, |events| (events[0].key, text(events)))
        },
        ..ROW
    },
    Row {
        name: "fold",
        tries: &["DataStream::key_by_ref", "KeyedStream::fold"],
        run: |job| {
            let keyed = job.events("events").key_by_ref(|event| &event.key);
            job.write(keyed.fold(1, |all: &mut u64, event| *all = all.wrapping_mul(31) + event.value).uid("fold"))
        },
        expected: |setting| {
            let fold = |all: u64, event: &Event| all.wrapping_mul(31) + event.value;
            updates(setting, |events| (events[0].key, events.iter().fold(1, fold)))
        },
        ..ROW
    },
    Row {
        name: "aggregate",
        tries: &["KeyedStream::aggregate"],
        run: |job| job.write(job.events("events").key_by(key_of).aggregate(Mean).uid("aggregate")),
        expected: |setting| updates(setting, |events| (events[0].key, mean(events))),
        ..ROW
    },
    Row {
        name: "dedup",
        tries: &["KeyedStream::dedup_by"],
        run: |job| {
            let changes = job.events("events").key_by(key_of).dedup_by(|event| event.value % 8 == 0);
            job.write(changes.uid("dedup"))
        },
        expected: |_| {
            lines(by_key().into_values().flat_map(|mut events| {
                events.dedup_by_key(|event| event.value % 8 == 0);
                events
            }))
        },
        ..ROW
    },
    Row {
        name: "count",
        tries: &["KeyedStream::count"],
        run: |job| job.write(job.events("events").key_by(key_of).count().uid("count")),
        expected: |setting| updates(setting, |events| (events[0].key, events.len())),
        ..ROW
    },
    Row {
        name: "sum",
        tries: &["KeyedStream::sum"],
        run: |job| job.write(job.events("events").key_by(key_of).sum(|event| &mut event.value).uid("sum")),
        expected: |setting| {
            updates(setting, |events| Event { value: events.iter().map(|event| event.value).sum(), ..events[0] })
        },
        ..ROW
    },
    Row {
        name: "min",
        tries: &["KeyedStream::min"],
        run: |job| job.write(job.events("events").key_by(key_of).min(|event| &mut event.value).uid("min")),
        expected: |setting| {
            let least = |events: &[Event]| events.iter().map(|event| event.value).min().unwrap_or_default();
            updates(setting, |events| Event { value: least(events), ..events[0] })
        },
        ..ROW
    },
    Row {
        name: "max",
        tries: &["KeyedStream::max"],
        run: |job| job.write(job.events("events").key_by(key_of).max(|event| &mut event.value).uid("max")),
        expected: |setting| {
            let greatest = |events: &[Event]| events.iter().map(|event| event.value).max().unwrap_or_default();
            updates(setting, |events| Event { value: greatest(events), ..events[0] })
        },
        ..ROW
    },
    Row {
        name: "min_by",
        tries: &["KeyedStream::min_by"],
        run: |job| job.write(job.events("events").key_by(key_of).min_by(|event| event.value).uid("min-by")),
        // On a tie, `min_by` keeps the first event.
        expected: |setting| updates(setting, |events| *events.iter().min_by_key(|event| event.value).expect(SOME)),
        ..ROW
    },
    Row {
        name: "max_by",
        tries: &["KeyedStream::max_by"],
        run: |job| job.write(job.events("events").key_by(key_of).max_by(|event| event.value).uid("max-by")),
        // Reversed because `max_by_key` returns the last event on a tie.
        expected: |setting| {
            updates(setting, |events| *events.iter().rev().max_by_key(|event| event.value).expect(SOME))
        },
        ..ROW
    },
    Row {
        name: "keyed process, all states",
        tries: &["KeyedStream::process"],
        run: |job| {
            job.write(job.events("events").key_by(key_of).process(AllStateKindsFunction::default()).uid("states"))
        },
        expected: |_| {
            lines(by_key().values().flat_map(|events| (1..=events.len()).map(|count| known(&events[..count]))))
        },
        ..ROW
    },
    Row {
        name: "keyed process, large collections",
        tries: &["KeyedStream::process"],
        run: |job| job.write(job.events("events").key_by(key_of).process(PagedStateFunction::default()).uid("hoard")),
        expected: |_| {
            lines(by_key().into_iter().map(|(key, events)| {
                let values: Vec<u64> = events.iter().map(|event| event.value).collect();
                (key, values.clone(), values)
            }))
        },
        ..ROW
    },
    Row {
        name: "keyed process, timers",
        tries: &["KeyedStream::process"],
        run: |job| job.write(job.events("events").key_by(key_of).process(IntervalSumFunction::default()).uid("timers")),
        expected: |_| {
            lines(by_key().into_iter().flat_map(|(key, events)| {
                let mut sums = BTreeMap::new();
                let end = |event: &Event| event.time.div_euclid(INTERVAL_MS) * INTERVAL_MS + INTERVAL_MS;
                events.iter().for_each(|event| *sums.entry(end(event)).or_insert(0) += event.value);
                let all = [(key, None, events.iter().map(|event| event.value).sum::<u64>())];
                sums.into_iter().map(move |(end, sum)| (key, Some(end), sum)).chain(all)
            }))
        },
        ..ROW
    },
    Row {
        name: "keyed process, many timers",
        tries: &["KeyedStream::process"],
        run: |job| {
            // Each timer holds its key, so long keys fill the memory sooner.
            let keyed = job.events("events").key_by(|event| event.key.to_string() + &" ".repeat(1000));
            job.write(keyed.process(ManyTimersFunction).uid("timers"))
        },
        expected: |_| {
            let of_event = |event: Event| distant_times(event).map(move |time| (event.key, time));
            let timers = by_key().into_values().flatten().flat_map(of_event);
            lines(timers.flat_map(|timer| [(TimeDomain::Event, timer), (TimeDomain::Processing, timer)]))
        },
        ..ROW
    },
];

#[derive(Clone)]
pub(super) struct Mean;

impl Aggregate<Event> for Mean {
    type Accumulator = (u64, u64);
    type Out = u64;

    fn create(&mut self) -> (u64, u64) {
        (0, 0)
    }

    fn add(&mut self, (sum, count): &mut (u64, u64), event: Event) {
        *sum += event.value;
        *count += 1;
    }

    fn merge(&mut self, (sum, count): &mut (u64, u64), other: (u64, u64)) {
        *sum += other.0;
        *count += other.1;
    }

    fn result(&mut self, (sum, count): (u64, u64)) -> u64 {
        sum / count
    }
}

/// Computes the reference result of `Mean` for a non-empty slice.
pub(super) fn mean(events: &[Event]) -> u64 {
    events.iter().map(|event| event.value).sum::<u64>() / events.len() as u64
}

/// The key and its states: latest value, all values, count per value, maximum and mean.
type KeyStates = (u64, Option<u64>, Vec<u64>, BTreeMap<u64, u64>, Option<u64>, Option<u64>);

fn known(events: &[Event]) -> KeyStates {
    let values = events.iter().map(|event| event.value);
    let mut counts = BTreeMap::new();
    values.clone().for_each(|value| *counts.entry(value).or_insert(0) += 1);
    (events[0].key, values.clone().next_back(), values.clone().collect(), counts, values.max(), Some(mean(events)))
}

/// Emits the contents of every kind of state after each event.
#[derive(Clone, Default)]
struct AllStateKindsFunction {
    latest: ValueState<u64>,
    all: ListState<u64>,
    counts: MapState<u64, u64>,
    greatest: ReducingState<u64>,
    mean: AggregatingState<Event, Mean>,
}

impl KeyedProcessFunction<u64, Event> for AllStateKindsFunction {
    type Out = KeyStates;

    fn open(&mut self, states: &mut StateRegistry<'_, u64>) -> Result<(), UserError> {
        let expires = TimeToLive::new(ms(AGES));
        self.latest = states.value(StateDescriptor::new("latest").with_time_to_live(expires))?;
        self.all = states.list("all")?;
        self.counts = states.map("counts")?;
        self.greatest = states.reducing("greatest", |greatest, value: u64| *greatest = value.max(*greatest))?;
        self.mean = states.aggregating("mean", Mean)?;
        Ok(())
    }

    fn process(
        &mut self,
        event: Event,
        context: &mut KeyedContext<'_, u64>,
        out: &mut Collector<KeyStates>,
    ) -> Result<(), UserError> {
        self.latest.set(context, event.value);
        self.all.add(context, event.value);
        let count = self.counts.get(context, &event.value).copied().unwrap_or_default();
        self.counts.put(context, event.value, count + 1);
        self.greatest.add(context, event.value);
        self.mean.add(context, event);
        let counts = self.counts.iter(context).map(|(value, count)| (*value, *count)).collect();
        out.emit((
            *context.key(),
            self.latest.get(context).copied(),
            self.all.get(context).to_vec(),
            counts,
            self.greatest.get(context).copied(),
            self.mean.get(context),
        ));
        Ok(())
    }
}

/// Emits a sum at the end of each event-time interval. A processing-time timer emits the total at the end of input.
#[derive(Clone, Default)]
struct IntervalSumFunction {
    sums: MapState<i64, u64>,
    all: ValueState<u64>,
}

impl KeyedProcessFunction<u64, Event> for IntervalSumFunction {
    type Out = (u64, Option<i64>, u64);

    fn open(&mut self, states: &mut StateRegistry<'_, u64>) -> Result<(), UserError> {
        self.sums = states.map("sums")?;
        self.all = states.value("all")?;
        Ok(())
    }

    fn process(
        &mut self,
        event: Event,
        context: &mut KeyedContext<'_, u64>,
        _out: &mut Collector<Self::Out>,
    ) -> Result<(), UserError> {
        let time = context.timestamp().ok_or("the event has no time")?;
        let end = time.div_euclid(INTERVAL_MS) * INTERVAL_MS + INTERVAL_MS;
        let sum = self.sums.get(context, &end).copied().unwrap_or_default();
        self.sums.put(context, end, sum + event.value);
        *self.all.get_or_insert_with(context, || 0) += event.value;
        context.set_event_timer(end);
        context.set_processing_timer(i64::MAX - 1);
        Ok(())
    }

    fn on_timer(
        &mut self,
        timer: Timer,
        context: &mut KeyedContext<'_, u64>,
        out: &mut Collector<Self::Out>,
    ) -> Result<(), UserError> {
        let (interval, sum) = match timer.domain {
            TimeDomain::Event => (Some(timer.time), self.sums.remove(context, &timer.time)),
            TimeDomain::Processing => (None, self.all.clear(context)),
        };
        out.emit((*context.key(), interval, sum.ok_or("nothing was kept for this timer")?));
        Ok(())
    }
}

/// Returns times that no other event has, and that only the end of input reaches.
fn distant_times(event: Event) -> impl Iterator<Item = i64> {
    const COUNT: u64 = 8;
    (0..COUNT).map(move |index| (AGES + event.number * COUNT + index).cast_signed())
}

/// Sets so many timers that RocksDB stores some, if memory is short. Emits each when it fires.
#[derive(Clone)]
struct ManyTimersFunction;

impl KeyedProcessFunction<String, Event> for ManyTimersFunction {
    type Out = (TimeDomain, (u64, i64));

    fn process(
        &mut self,
        event: Event,
        context: &mut KeyedContext<'_, String>,
        _out: &mut Collector<Self::Out>,
    ) -> Result<(), UserError> {
        for time in distant_times(event) {
            context.set_event_timer(time);
            context.set_processing_timer(time);
        }
        Ok(())
    }

    fn on_timer(
        &mut self,
        timer: Timer,
        context: &mut KeyedContext<'_, String>,
        out: &mut Collector<Self::Out>,
    ) -> Result<(), UserError> {
        out.emit((timer.domain, (context.key().trim_end().parse()?, timer.time)));
        Ok(())
    }
}

/// Retains each value in a list and a map, padded so that RocksDB stores them in pages. Emits both at the end.
#[derive(Clone, Default)]
struct PagedStateFunction {
    list: ListState<(u64, String)>,
    map: MapState<usize, (u64, String)>,
}

impl KeyedProcessFunction<u64, Event> for PagedStateFunction {
    type Out = (u64, Vec<u64>, Vec<u64>);

    fn open(&mut self, states: &mut StateRegistry<'_, u64>) -> Result<(), UserError> {
        *self = Self { list: states.list("list")?, map: states.map("map")? };
        Ok(())
    }

    fn process(
        &mut self,
        event: Event,
        context: &mut KeyedContext<'_, u64>,
        _out: &mut Collector<Self::Out>,
    ) -> Result<(), UserError> {
        for _ in 0..COPIES {
            let padded = (event.value, " ".repeat(2500));
            let position = self.map.iter(context).count();
            self.map.put(context, position, padded.clone());
            self.list.add(context, padded);
        }
        context.set_processing_timer(i64::MAX);
        Ok(())
    }

    fn on_timer(
        &mut self,
        _timer: Timer,
        context: &mut KeyedContext<'_, u64>,
        out: &mut Collector<Self::Out>,
    ) -> Result<(), UserError> {
        let listed = self.list.get(context).iter().step_by(COPIES).map(|(value, _)| *value).collect();
        let mapped = self.map.iter(context).step_by(COPIES).map(|(_, (value, _))| *value).collect();
        out.emit((*context.key(), listed, mapped));
        Ok(())
    }
}
