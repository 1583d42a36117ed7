//! Rows whose results follow from event time alone, whichever restore or path lies between.

use std::fs;

use chrono::FixedOffset;
use tidemill::{
    Collector, KeyedContext, KeyedProcessFunction, OutputTag, StateRegistry, TimeWindow, Timer, UserError, ValueState,
    WatermarkStrategy, Windows,
};

use crate::events::{Event, events, key_of};
use crate::reference::{by_key, lines, ms, regular};
use crate::row::{ROW, Row};

/// Lines of the ordered file, enough for several splits in each subtask.
const LINES: i64 = 3_000;

/// Emits each key's events that have no successor within 100 ms.
#[derive(Clone, Default)]
struct LastEventOfSession(ValueState<i64>);

impl KeyedProcessFunction<u64, Event> for LastEventOfSession {
    type Out = (u64, i64);

    fn open(&mut self, states: &mut StateRegistry<'_, u64>) -> Result<(), UserError> {
        self.0 = states.value("last")?;
        Ok(())
    }

    fn process(
        &mut self,
        event: Event,
        context: &mut KeyedContext<'_, u64>,
        _: &mut Collector<(u64, i64)>,
    ) -> Result<(), UserError> {
        self.0.set(context, event.time);
        context.set_event_timer(event.time + 100);
        Ok(())
    }

    fn on_timer(
        &mut self,
        timer: Timer,
        context: &mut KeyedContext<'_, u64>,
        out: &mut Collector<(u64, i64)>,
    ) -> Result<(), UserError> {
        if self.0.get(context) == Some(&(timer.time - 100)) {
            out.emit((*context.key(), timer.time - 100));
        }
        Ok(())
    }
}

fn is_right(event: &Event) -> bool {
    event.number.is_multiple_of(3)
}

/// Returns the events of the same key within an interval of times.
fn near(event: Event, from: i64, to: i64) -> impl Iterator<Item = Event> {
    events()
        .into_iter()
        .filter(move |other| other.key == event.key && (from..=to).contains(&other.time.saturating_sub(event.time)))
}

fn sorted() -> impl Iterator<Item = Vec<Event>> {
    by_key().into_values().map(|mut events| {
        events.sort_by_key(|event| event.time);
        events
    })
}

fn reading(event: &Event) -> f64 {
    if event.number.is_multiple_of(4) { f64::NAN } else { f64::from(u8::try_from(event.value).unwrap_or(0)) }
}

pub(super) const ROWS: &[Row] = &[
    Row {
        name: "an ordered file in windows",
        tries: &["DataStream::with_watermarks"],
        prepare: |folder, _| {
            Ok(fs::write(folder.join("input"), (0..LINES).map(|time| format!("{time:200}\n")).collect::<String>())?)
        },
        run: |job| {
            let read = |uid| job.env.read_csv::<(i64,)>(job.folder.join("input")).uid(uid);
            let times = || WatermarkStrategy::monotonous(|line: &(i64,)| line.0).with_interval(ms(1));
            let behind = job.slowly("behind", read("behind")).assign_timestamps_and_watermarks(times());
            let within = job.slowly("within", read("within").with_watermarks(times()));
            let count = |lines: tidemill::BoxedStream<(i64,)>, uid| {
                lines.window_all(Windows::tumbling(ms(10))).count().uid(uid)
            };
            job.write(count(behind.boxed(), "first").union(count(within.boxed(), "second")))
        },
        expected: |_| lines((0..LINES / 5).map(|_| ((), 10))),
        ..ROW
    },
    Row {
        name: "max with NaN",
        tries: &["WindowedStream::with_window"],
        run: |job| {
            let readings = job.events("events").map(|event| (event.key, reading(&event))).key_by(|reading| reading.0);
            let greatest =
                readings.window(Windows::sliding(ms(500), ms(100))).with_window().max(|reading| &mut reading.1);
            job.write(greatest.uid("max").map(|(_, window, reading)| (window.start, reading)))
        },
        expected: |_| {
            lines(
                regular(500, 100, 0).iter().map(|window| {
                    (window.start, (window.key, window.events.iter().map(reading).fold(f64::NAN, f64::max)))
                }),
            )
        },
        ..ROW
    },
    Row {
        name: "top_by in the whole input",
        tries: &["WindowedStream::top_by", "Windows::whole_input"],
        run: |job| {
            let events = job.events("events").key_by(key_of).window(Windows::whole_input());
            job.write(events.top_by(3, |event| event.time).uid("top"))
        },
        expected: |_| {
            lines(sorted().map(|events| (events[0].key, events.into_iter().rev().take(3).collect::<Vec<_>>())))
        },
        ..ROW
    },
    Row {
        name: "computed windows",
        tries: &[
            "Windows::custom",
            "Windows::cumulating",
            "Windows::days_in",
            "Windows::weeks_in",
            "Windows::months_in",
        ],
        run: |job| {
            let (events, zone) =
                (job.events("events").share(), FixedOffset::west_opt(2).expect("an offset of two seconds"));
            let custom =
                Windows::custom(|time| if time < 700 { TimeWindow::new(0, 700) } else { TimeWindow::new(700, 9000) });
            let all = [
                custom,
                Windows::cumulating(ms(9000), ms(3000)),
                Windows::days_in(zone),
                Windows::weeks_in(zone),
                Windows::months_in(zone),
            ];
            let count = |(index, windows): (usize, _)| {
                let counts = events.stream().window_all(windows).with_window().count().uid(&format!("counts {index}"));
                counts.map(|((), window, count)| (window.start, window.end, count))
            };
            job.write(job.env.union_all(all.into_iter().enumerate().map(count)))
        },
        expected: |_| {
            // The epoch is a Thursday.
            let days = [(-1, 0), (0, 1), (-3, 4), (-31, 0), (0, 31)]
                .map(|(start, end): (i64, i64)| (start * 86_400_000 + 2000, end * 86_400_000 + 2000));
            let windows = [(0, 700), (700, 9000), (0, 3000), (0, 6000), (0, 9000)].into_iter().chain(days);
            lines(windows.map(|(start, end)| {
                (start, end, events().iter().filter(|event| (start..end).contains(&event.time)).count())
            }))
        },
        ..ROW
    },
    Row {
        name: "sort_by_time",
        tries: &[
            "KeyedStream::sort_by_time",
            "SortedStream::stream",
            "SortedStream::stream_with_late_output",
            "SortedStream::process",
        ],
        run: |job| {
            let events =
                job.events("events").key_by(key_of).sort_by_time().stream_with_late_output(&OutputTag::new("late"));
            let events = events.uid("first").key_by(key_of).sort_by_time().stream().uid("second").share();
            let steps = events
                .stream()
                .key_by(key_of)
                .flat_map_with_state(|last, event| last.replace(event.number).zip(Some(event.time)));
            let pauses = events.stream().key_by(key_of).sort_by_time().process(LastEventOfSession::default());
            job.write(steps.uid("steps").union(pauses.uid("pauses")))
        },
        expected: |_| {
            let steps =
                sorted().flat_map(|all| all.windows(2).map(|two| (two[0].number, two[1].time)).collect::<Vec<_>>());
            let pauses = events().into_iter().filter(|event| near(*event, 1, 100).next().is_none());
            lines(steps.chain(pauses.map(|event| (event.key, event.time))))
        },
        ..ROW
    },
    Row {
        name: "outer interval joins",
        tries: &[
            "KeyedStream::interval_join_within",
            "IntervalJoinedStreams::left_outer",
            "IntervalJoinedStreams::outer",
        ],
        run: |job| {
            let (left, right) = (job.events("left").share(), job.events("right").share());
            let join = || {
                let left = left.stream().filter(|event| !is_right(event)).key_by(key_of);
                left.interval_join_within(right.stream().filter(is_right).key_by(key_of), ms(10), ms(80))
            };
            let lefts =
                join().left_outer(|left, right| (Some(left.number), right.map(|right| right.number))).uid("lefts");
            let rights = join()
                .outer(|left, right| left.is_none().then(|| (None, right.map(|right| right.number))))
                .uid("rights");
            job.write(lefts.union(rights))
        },
        expected: |_| {
            let (rights, lefts): (Vec<_>, Vec<_>) = events().into_iter().partition(is_right);
            let pairs = lefts.into_iter().flat_map(|left| {
                let mut found: Vec<_> = near(left, -10, 80).filter(is_right).map(|right| Some(right.number)).collect();
                found.resize(found.len().max(1), None);
                found.into_iter().map(move |right| (Some(left.number), right))
            });
            let alone = rights.into_iter().filter(|right| near(*right, -80, 10).all(|other| is_right(&other)));
            lines(pairs.chain(alone.map(|right| (None, Some(right.number)))))
        },
        ..ROW
    },
    Row {
        name: "join_as_of",
        tries: &["KeyedStream::join_as_of", "DataStream::late_output", "DataStream::versions_last"],
        run: |job| {
            let versions = job.events("right").filter(is_right).key_by(key_of);
            let joined = job
                .events("left")
                .key_by(key_of)
                .join_as_of(versions, |left, right| (left.number, right.map(|right| right.number)))
                .versions_last(ms(86_400_000));
            job.write(joined.late_output(&OutputTag::new("late")).uid("join"))
        },
        expected: |_| {
            let version = |event| near(event, i64::MIN, 0).filter(is_right).max_by_key(|version| version.time);
            lines(events().into_iter().map(|event| (event.number, version(event).map(|version| version.number))))
        },
        ..ROW
    },
];
