//! Rows for the short forms: closures with state or errors, branches, boxes, lists and iterators.

use tidemill::{
    Collector, Either, OutputTag, ProcessContext, ProcessFunction, SubtaskList, SubtaskStates, UserError, Windows,
};

use super::windows::AGES;
use crate::events::{Event, events, key_of};
use crate::reference::{by_key, lines, ms, regular};
use crate::row::{ROW, Row};
use crate::valve::{emitted_count, expected_count};

/// Holds all events until the end of input.
#[derive(Clone, Default)]
struct BufferUntilEnd(SubtaskList<Event>);

impl ProcessFunction<Event> for BufferUntilEnd {
    type Out = Event;

    fn open_state(&mut self, states: &mut SubtaskStates<'_>) -> Result<(), UserError> {
        states.list("events").map(|events| self.0 = events)
    }

    fn process(
        &mut self,
        event: Event,
        context: &mut ProcessContext<'_>,
        _: &mut Collector<Event>,
    ) -> Result<(), UserError> {
        self.0.add(context, event);
        context.hold_watermark(i64::MIN + 1);
        Ok(())
    }

    fn finish(&mut self, context: &mut ProcessContext<'_>, out: &mut Collector<Event>) -> Result<(), UserError> {
        self.0.clear(context).into_iter().for_each(|event| out.emit_at(event, event.time));
        Ok(())
    }
}

fn numbers(is_wanted: fn(&Event) -> bool) -> impl Iterator<Item = u64> {
    events().into_iter().filter(is_wanted).map(|event| event.number)
}

pub(super) const ROWS: &[Row] = &[
    Row {
        name: "closures with state",
        tries: &[
            "KeyedStream::map_with_state",
            "KeyedStream::filter_with_state",
            "KeyedStream::flat_map_with_state",
            "DataStream::with_time_to_live",
        ],
        run: |job| {
            let events = job.events("events").key_by(key_of).filter_with_state(|seen, _| seen.replace(()).is_some());
            let events = events.with_time_to_live(ms(AGES)).uid("later").key_by(key_of);
            let pairs = events.map_with_state(|last, event| (event, last.replace(event.number))).uid("pairs");
            let steps = pairs
                .key_by(|pair| pair.0.key)
                .flat_map_with_state(|last, (_, number)| last.replace(number?).zip(number));
            job.write(steps.uid("steps"))
        },
        expected: |_| {
            lines(by_key().values().flat_map(|all| all[1..].windows(3).map(|three| (three[0].number, three[1].number))))
        },
        ..ROW
    },
    Row {
        name: "distinct",
        tries: &["KeyedStream::distinct"],
        run: |job| {
            let first = job.events("events").key_by(|event| (event.key, event.number % 7)).distinct();
            job.write(first.with_time_to_live(ms(AGES)).uid("first").map(|event| event.number))
        },
        expected: |_| {
            let mut seen = std::collections::BTreeSet::new();
            lines(by_key().values().flatten().filter(|it| seen.insert((it.key, it.number % 7))).map(|it| it.number))
        },
        ..ROW
    },
    Row {
        name: "try_map",
        tries: &[
            "DataStream::try_map",
            "DataStream::divert_errors",
            "DataStream::skip_errors",
            "DataStream::filter_map",
            "DataStream::inspect",
        ],
        run: |job| {
            let (bad, seen) = (OutputTag::new("bad"), job.env.counter("seen"));
            let numbers =
                job.events("events").inspect(move |_| seen.add(1)).filter_map(|event| event.number.checked_sub(10));
            let small = numbers.try_map(|number| i8::try_from(*number)).divert_errors(&bad);
            let large = small
                .side_output(&bad)
                .try_map(|(number, _)| i8::try_from(number - 60))
                .skip_errors(job.env.counter("larger"));
            job.write(small.union(large))
        },
        expected: |_| lines((0..128).chain(68..128)),
        ..ROW
    },
    Row {
        name: "branches",
        tries: &[
            "DataStream::branch",
            "DataStream::split",
            "DataStream::boxed",
            "DataStream::rebalance_to",
            "Environment::union_all",
        ],
        run: |job| {
            let (low, high) = job.events("events").branch(|event| event.value < 32);
            let (even, odd) = high
                .rebalance_to(2)
                .split(|event| if event.key % 2 == 0 { Either::Left(event.number) } else { Either::Right(event) });
            job.write(job.env.union_all([
                low.map(|event| event.number + 1000).boxed(),
                even.boxed(),
                odd.map(|event| event.number).boxed(),
            ]))
        },
        expected: |_| {
            lines(
                numbers(|event| event.value < 32).map(|number| number + 1000).chain(numbers(|event| event.value >= 32)),
            )
        },
        ..ROW
    },
    Row {
        name: "a list that is emitted at the end",
        run: |job| {
            let events = job.events("events").process(BufferUntilEnd::default()).uid("list");
            job.write(events.key_by(key_of).window(Windows::tumbling(ms(500))).count().uid("counts"))
        },
        expected: |_| lines(regular(500, 500, 0).iter().map(|window| (window.key, window.events.len()))),
        ..ROW
    },
    Row {
        name: "join_once",
        tries: &["KeyedStream::join_once", "DataStream::without_event_time"],
        run: |job| {
            let right = job.events("right").without_event_time().key_by(|event| event.number);
            let left = job.events("left").key_by(|event| event.number / 2);
            job.write(left.join_once(right, |left, right| (left.number / 2, right.value)).uid("join"))
        },
        expected: |_| lines(events().iter().take(events().len() / 2).map(|event| (event.number, event.value))),
        ..ROW
    },
    Row {
        name: "from_iter",
        tries: &["Environment::from_iter", "DataStream::followed_by"],
        run: |job| {
            let count = emitted_count(job.middle);
            let numbers = job.env.from_iter(|| 0..20).followed_by(job.env.from_iter(move || 20..count)).uid("numbers");
            let steps = job
                .slowly("numbers", numbers)
                .key_by(|_| ())
                .flat_map_with_state(|last, number| last.replace(number).zip(Some(number)));
            job.write(steps.uid("steps"))
        },
        expected: |setting| lines((0_u64..).zip(1..expected_count(setting))),
        ..ROW
    },
];
