//! Rows that combine each kind of window with each window function.

use std::collections::BTreeMap;
use std::fmt::Debug;

use tidemill::{Collector, ProcessWindowFunction, TimeWindow, UserError, WindowContext, Windows};

use super::keyed::{Mean, SOME, mean};
use crate::events::{Event, key_of};
use crate::reference::{Window, counted, lines, ms, regular, sessions, whole};
use crate::row::{ROW, Row};
use crate::slow_result::SlowResult;

/// Applies every function that all kinds of windows support. Labels each line with the function's name.
macro_rules! each_way {
    ($job:expr, |$keyed:ident| $windowed:expr) => {{
        let events = $job.events("events").share();
        let windowed = || {
            let $keyed = events.stream().key_by(key_of);
            $windowed
        };
        macro_rules! way {
            ($name:literal, $results:expr) => {{
                let mut slow = SlowResult::of($job);
                let line = move |result| ($name.to_owned(), slow.text(&result));
                $results.uid($name).map(line).uid(concat!($name, "-line"))
            }};
        }
        let by_window = |key: &u64, window: TimeWindow, mean| (*key, window.start, window.end, mean);
        let add = |sum: &mut u64, event: Event| *sum += event.number;
        let lines = way!("reduce", windowed().reduce(|all, event| all.value ^= event.value))
            .union(way!("sum", windowed().sum(|event| &mut event.value)))
            .union(way!("min", windowed().min(|event| &mut event.value)))
            .union(way!("max", windowed().max(|event| &mut event.value)))
            .union(way!("min_by", windowed().min_by(|event| event.value)))
            .union(way!("max_by", windowed().max_by(|event| event.value)))
            .union(way!("aggregate", windowed().aggregate(Mean)))
            .union(way!("aggregate_with", windowed().aggregate_with(Mean, by_window)))
            .union(way!("fold_merging", windowed().fold_merging(0, add, |sum, other| *sum += other)))
            .union(way!("count", windowed().count()))
            .union(way!("process", windowed().process(WindowContentsFunction)));
        $job.write(lines)
    }};
}

/// Returns the expected output of `each_way!`.
fn each_way(windows: &[Window]) -> Vec<String> {
    let way = |name: &str, of: &dyn Fn(&[Event], &Window) -> String| {
        windows.iter().map(|window| format!("{:?}", (name, of(&window.events, window)))).collect::<Vec<_>>()
    };
    /// Formats the first event with its value replaced by the aggregate.
    fn with(value: Option<u64>, events: &[Event]) -> String {
        text(Event { value: value.unwrap_or_default(), ..events[0] })
    }
    fn text(result: impl Debug) -> String {
        format!("{result:?}")
    }
    let values = |events: &[Event]| events.iter().map(|event| event.value).collect::<Vec<_>>().into_iter();
    let numbers = |events: &[Event]| events.iter().map(|event| event.number).collect::<Vec<_>>();
    [
        way("reduce", &|events, _| with(values(events).reduce(|all, value| all ^ value), events)),
        way("sum", &|events, _| with(Some(values(events).sum()), events)),
        way("min", &|events, _| with(values(events).min(), events)),
        way("max", &|events, _| with(values(events).max(), events)),
        way("min_by", &|events, _| text(events.iter().min_by_key(|event| event.value).expect(SOME))),
        way("max_by", &|events, _| text(events.iter().rev().max_by_key(|event| event.value).expect(SOME))),
        way("aggregate", &|events, window| text((window.key, mean(events)))),
        way("aggregate_with", &|events, window| text((window.key, window.start, window.end, mean(events)))),
        way("fold_merging", &|events, window| text((window.key, numbers(events).iter().sum::<u64>()))),
        way("count", &|events, window| text((window.key, events.len()))),
        way("process", &|events, window| text((window.key, window.start, window.end, numbers(events)))),
    ]
    .concat()
}

/// Milliseconds that never pass, however old a stored snapshot is. A window of this size fires at the end of input.
pub(super) const AGES: u64 = 1 << 50;

/// Methods that `each_way!` calls.
const WAYS: &[&str] = &[
    "KeyedStream::window",
    "WindowedStream::reduce",
    "WindowedStream::sum",
    "WindowedStream::min",
    "WindowedStream::max",
    "WindowedStream::min_by",
    "WindowedStream::max_by",
    "WindowedStream::aggregate",
    "WindowedStream::aggregate_with",
    "WindowedStream::fold_merging",
    "WindowedStream::count",
    "WindowedStream::process",
];

pub(super) const ROWS: &[Row] = &[
    Row {
        name: "tumbling windows",
        tries: WAYS,
        run: |job| each_way!(job, |keyed| keyed.window(Windows::tumbling(ms(500)).offset(ms(100)))),
        expected: |_| each_way(&regular(500, 500, 100)),
        ..ROW
    },
    Row {
        name: "sliding windows",
        tries: &["Windows::tumbling", "Windows::sliding", "Windows::offset"],
        run: |job| each_way!(job, |keyed| keyed.window(Windows::sliding(ms(700), ms(300)))),
        expected: |_| each_way(&regular(700, 300, 0)),
        ..ROW
    },
    Row {
        name: "session windows",
        tries: &["Windows::session"],
        run: |job| each_way!(job, |keyed| keyed.window(Windows::session(ms(200)))),
        expected: |_| each_way(&sessions(|_| 200)),
        ..ROW
    },
    Row {
        name: "dynamic session windows",
        tries: &["Windows::dynamic_session"],
        run: |job| {
            let gap = |event: &Event| ms(75 + event.value / 10 * 10);
            each_way!(job, |keyed| keyed.window(Windows::dynamic_session(gap)))
        },
        expected: |_| each_way(&sessions(|event| 75 + i64::try_from(event.value / 10 * 10).unwrap_or_default())),
        ..ROW
    },
    Row {
        name: "count windows",
        tries: &["KeyedStream::count_window"],
        run: |job| each_way!(job, |keyed| keyed.count_window(4)),
        expected: |_| each_way(&counted(4, 4)),
        ..ROW
    },
    Row {
        name: "sliding count windows",
        tries: &["KeyedStream::count_window_sliding"],
        run: |job| each_way!(job, |keyed| keyed.count_window_sliding(5, 2)),
        expected: |_| each_way(&counted(5, 2)),
        ..ROW
    },
    Row {
        name: "windows of processing time",
        tries: &["Windows::in_processing_time"],
        run: |job| each_way!(job, |keyed| keyed.window(Windows::tumbling(ms(AGES)).in_processing_time())),
        expected: |_| each_way(&whole(0, i64::try_from(AGES).unwrap_or_default())),
        ..ROW
    },
    Row {
        name: "fold in windows",
        tries: &["WindowedStream::fold"],
        run: |job| {
            let windowed = job.events("events").key_by(key_of).window(Windows::tumbling(ms(500)));
            job.write(windowed.fold(1, |all: &mut u64, event| *all = all.wrapping_mul(31) + event.value).uid("fold"))
        },
        expected: |_| {
            let fold = |all: u64, event: &Event| all.wrapping_mul(31) + event.value;
            lines(regular(500, 500, 0).iter().map(|window| (window.key, window.events.iter().fold(1, fold))))
        },
        ..ROW
    },
    Row {
        name: "window_all",
        tries: &["DataStream::window_all"],
        run: |job| {
            let windowed = job.events("events").window_all(Windows::tumbling(ms(500)));
            job.write(windowed.aggregate_with(Mean, |(), window, mean| (window.start, mean)).uid("mean"))
        },
        expected: |_| {
            let mut windows = BTreeMap::<i64, Vec<Event>>::new();
            let add = |window: Window| windows.entry(window.start).or_default().extend(window.events);
            regular(500, 500, 0).into_iter().for_each(add);
            lines(windows.iter().map(|(start, events)| (start, mean(events))))
        },
        ..ROW
    },
];

/// Emits the window with the numbers of its events.
#[derive(Clone)]
pub(super) struct WindowContentsFunction;

impl ProcessWindowFunction<u64, Event> for WindowContentsFunction {
    type Out = (u64, i64, i64, Vec<u64>);

    fn process(
        &mut self,
        events: &[Event],
        context: &mut WindowContext<'_, u64>,
        out: &mut Collector<Self::Out>,
    ) -> Result<(), UserError> {
        let window = context.window();
        out.emit((*context.key(), window.start, window.end, events.iter().map(|event| event.number).collect()));
        Ok(())
    }
}
