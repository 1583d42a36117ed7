//! Joins: pairs and groups of records of two streams with the same key.

use tidemill::{Either, OutputTag, Trigger, WatermarkStrategy, Windows};

use crate::events::{Event, LaggingWatermarks, events, key_of};
use crate::reference::{Window, by_key, lines, ms, regular, sessions};
use crate::row::{ROW, Row};

/// Selects every third event for the right input.
fn is_right(event: &Event) -> bool {
    event.number.is_multiple_of(3)
}

/// Returns each window's key with its left and right event numbers. The right side is a subset of the left.
fn groups(windows: Vec<Window>) -> impl Iterator<Item = (u64, Vec<u64>, Vec<u64>)> {
    windows.into_iter().map(|window| {
        let numbers = |events: &mut dyn Iterator<Item = &Event>| events.map(|event| event.number).collect::<Vec<_>>();
        let right = numbers(&mut window.events.iter().filter(|event| is_right(event)));
        (window.key, numbers(&mut window.events.iter()), right)
    })
}

fn pairs(windows: Vec<Window>) -> Vec<String> {
    let pair = |(_, left, right): (u64, Vec<u64>, Vec<u64>)| {
        left.into_iter().flat_map(move |left| right.clone().into_iter().map(move |right| (left, right)))
    };
    lines(groups(windows).flat_map(pair))
}

/// Combines two keyed streams with the method `$way`.
macro_rules! both {
    ($job:expr, $way:ident $(, $argument:expr)*) => {{
        let right = $job.events("right").filter(is_right).uid("third").key_by(key_of);
        $job.events("left").key_by(key_of).$way(right $(, $argument)*)
    }};
}

pub(super) const ROWS: &[Row] = &[
    Row {
        name: "join in tumbling windows",
        tries: &["KeyedStream::join", "JoinedStreams::window", "WindowedJoin::apply"],
        run: |job| {
            let joined = both!(job, join).window(Windows::tumbling(ms(500)));
            job.write(joined.apply(|left, right| (left.number, right.number)).uid("join"))
        },
        expected: |_| pairs(regular(500, 500, 0)),
        ..ROW
    },
    Row {
        name: "join in sliding windows",
        tries: &["WindowedJoin::apply"],
        run: |job| {
            let joined = both!(job, join).window(Windows::sliding(ms(500), ms(200)));
            job.write(joined.apply(|left, right| (left.number, right.number)).uid("join"))
        },
        expected: |_| pairs(regular(500, 200, 0)),
        ..ROW
    },
    Row {
        name: "join in sessions",
        tries: &["WindowedJoin::apply"],
        run: |job| {
            let joined = both!(job, join).window(Windows::session(ms(200)));
            job.write(joined.apply(|left, right| (left.number, right.number)).uid("join"))
        },
        expected: |_| pairs(sessions(|_| 200)),
        ..ROW
    },
    Row {
        name: "co_group",
        tries: &["KeyedStream::co_group", "WindowedJoin::apply"],
        run: |job| {
            let groups = both!(job, co_group).window(Windows::tumbling(ms(500)));
            let groups = groups.apply(|key, left, right, out| {
                let numbers = |events: &[Event]| events.iter().map(|event| event.number).collect::<Vec<_>>();
                out.push((*key, numbers(left), numbers(right)));
            });
            job.write(groups.uid("groups"))
        },
        expected: |_| lines(groups(regular(500, 500, 0))),
        ..ROW
    },
    Row {
        name: "co_group, late events",
        tries: &["WindowedJoin::trigger", "WindowedJoin::allowed_lateness", "WindowedJoin::late_output"],
        run: |job| {
            // Watermarks allow no disorder, so many events are late. Scheduling decides which.
            let timed = |name: &str| {
                let strategy = WatermarkStrategy::new(|event: &Event| event.time, LaggingWatermarks::by(0));
                let timed = job.events(name).assign_timestamps_and_watermarks(strategy);
                timed.uid(&format!("{name}-times")).key_by(key_of)
            };
            let late = OutputTag::new("late");
            let groups = timed("left").co_group(timed("right")).window(Windows::tumbling(ms(100))).late_output(&late);
            let groups = groups.allowed_lateness(ms(50)).trigger(Trigger::event_time().purging());
            let groups = groups.apply(|_, left, right, out| {
                out.extend(left.iter().map(|event| event.number));
                out.extend(right.iter().map(|event| event.number + 1_000));
            });
            let groups = groups.uid("groups");
            let late = groups.side_output(&late).map(|event: Either<Event, Event>| match event {
                Either::Left(event) => event.number,
                Either::Right(event) => event.number + 1_000,
            });
            job.write(groups.union(late.uid("late")))
        },
        expected: |_| lines(events().iter().flat_map(|event| [event.number, event.number + 1_000])),
        ..ROW
    },
    Row {
        name: "interval_join",
        tries: &[
            "KeyedStream::interval_join",
            "IntervalJoinedStreams::lower_bound_exclusive",
            "IntervalJoinedStreams::upper_bound_exclusive",
            "IntervalJoinedStreams::late_left_output",
            "IntervalJoinedStreams::late_right_output",
            "IntervalJoinedStreams::process",
        ],
        run: |job| {
            let late = OutputTag::<Event>::new("late");
            let joined = both!(job, interval_join, -70, 140).lower_bound_exclusive().upper_bound_exclusive();
            let joined = joined.late_left_output(&late).late_right_output(&late);
            let pairs = joined.process(|left, right| (left.number, right.number)).uid("pairs");
            let late = pairs.side_output(&late).map(|event| (event.number, u64::MAX)).uid("late");
            job.write(pairs.union(late))
        },
        expected: |_| {
            let mut pairs = Vec::new();
            for events in by_key().values() {
                for left in events {
                    let near = |right: &&Event| (-69..140).contains(&(right.time - left.time));
                    let right = events.iter().filter(|event| is_right(event)).filter(near);
                    pairs.extend(right.map(|right| (left.number, right.number)));
                }
            }
            lines(pairs)
        },
        ..ROW
    },
];
