//! Rows for triggers, evictors and late events.

use tidemill::stream::RegularWindows;
use tidemill::{
    Collector, CustomEvictor, CustomTrigger, Evictor, OutputTag, ProcessWindowFunction, Stamped, TimeWindow, Trigger,
    TriggerContext, TriggerResult, UserError, WatermarkStrategy, WindowContext, Windows,
};

use super::windows::{AGES, WindowContentsFunction};
use crate::events::{Event, LaggingWatermarks, events, key_of};
use crate::reference::{Window, by_key, counted, lines, ms, regular};
use crate::row::{ROW, Row};

/// Threshold of the delta trigger and the delta evictor.
const THRESHOLD: u64 = 20;

/// Splits each key's events wherever `ends` returns true. Discards the remainder.
fn pieces(mut ends: impl FnMut(&[Event]) -> bool) -> Vec<Window> {
    let mut pieces = Vec::new();
    for (key, all) in by_key() {
        let mut events = Vec::new();
        for event in all {
            events.push(event);
            if ends(&events) {
                pieces.push(Window { key, start: i64::MIN, end: i64::MAX, events: std::mem::take(&mut events) });
            }
        }
    }
    pieces
}

/// Returns the expected output of `WindowContentsFunction`.
fn contents(windows: impl IntoIterator<Item = Window>) -> Vec<String> {
    let numbers = |window: &Window| window.events.iter().map(|event| event.number).collect::<Vec<_>>();
    lines(windows.into_iter().map(|window| (window.key, window.start, window.end, numbers(&window))))
}

pub(super) const ROWS: &[Row] = &[
    Row {
        name: "triggers by records",
        tries: &[
            "WindowedStream::trigger",
            "Windows::global",
            "Trigger::count",
            "Trigger::delta",
            "Trigger::custom",
            "Trigger::purging",
            "Trigger::never",
        ],
        run: |job| {
            let events = job.events("events").share();
            let fired = |uid: &str, trigger: Trigger<Event>| {
                let keyed = events.stream().key_by(key_of).window(Windows::global());
                keyed.trigger(trigger.purging()).process(WindowContentsFunction).uid(uid)
            };
            let counted = fired("count", Trigger::count(4));
            let far = fired("delta", Trigger::delta(THRESHOLD as f64, |event: &Event| event.value as f64));
            let odd = fired("custom", Trigger::custom(OddValueTrigger));
            job.write(counted.union(far).union(odd).union(fired("never", Trigger::never())))
        },
        expected: |_| {
            let odd = pieces(|events| events.last().is_some_and(|event| event.value % 2 == 1));
            // The event from which the delta is measured. Reset for each key.
            let mut from: Option<Event> = None;
            let far = pieces(|events| {
                let event = events[events.len() - 1];
                let begin = *from.get_or_insert(event);
                let begin = if begin.key == event.key { begin } else { event };
                let fires = begin.value.abs_diff(event.value) > THRESHOLD;
                from = Some(if fires { event } else { begin });
                fires
            });
            contents(counted(4, 4).into_iter().chain(far).chain(odd))
        },
        ..ROW
    },
    Row {
        name: "triggers by time",
        tries: &[
            "Trigger::event_time",
            "Trigger::processing_time",
            "Trigger::continuous_event_time",
            "Trigger::continuous_processing_time",
        ],
        run: |job| {
            let events = job.events("events").share();
            // The contents of each firing depend on timing, but each event appears exactly once.
            let fired = |uid: &str, windows: Windows<RegularWindows>, trigger: Trigger<Event>| {
                let windowed = events.stream().key_by(key_of).window(windows);
                windowed.trigger(trigger.purging()).process(EventNumbersFunction).uid(uid)
            };
            let short = Windows::tumbling(ms(500));
            let long = Windows::tumbling(ms(AGES)).in_processing_time();
            let at_the_end = fired("event-time", short, Trigger::event_time());
            let again = fired("continuous-event-time", short, Trigger::continuous_event_time(ms(100)));
            let by_event_time = at_the_end.union(again);
            let at_the_end = fired("processing-time", long, Trigger::processing_time());
            let again = fired("continuous-processing-time", long, Trigger::continuous_processing_time(ms(1)));
            job.write(by_event_time.union(at_the_end).union(again))
        },
        expected: |_| lines(events().iter().flat_map(|event| [event.number; 4])),
        ..ROW
    },
    Row {
        name: "evictors",
        tries: &[
            "WindowedStream::evictor",
            "Evictor::count",
            "Evictor::time",
            "Evictor::delta",
            "Evictor::custom",
            "Evictor::after",
        ],
        run: |job| {
            let events = job.events("events").share();
            let kept = |uid: &str, evictor: Evictor<Event>| {
                let keyed = events.stream().key_by(key_of).window(Windows::tumbling(ms(500)));
                keyed.evictor(evictor).process(WindowContentsFunction).uid(uid)
            };
            let distance = |one: &Event, other: &Event| one.value.abs_diff(other.value) as f64;
            let count = kept("count", Evictor::count(3));
            let count = count.union(kept("after", Evictor::count(3).after()));
            let time = kept("time", Evictor::time(ms(150)));
            let delta = kept("delta", Evictor::delta(THRESHOLD as f64, distance));
            job.write(count.union(time).union(delta).union(kept("custom", Evictor::custom(OddValueEvictor))))
        },
        expected: |_| {
            let kept = |keep: &dyn Fn(usize, &Event, &[Event]) -> bool| {
                regular(500, 500, 0)
                    .into_iter()
                    .map(|window| {
                        let events = window.events.iter().enumerate();
                        let kept = events
                            .filter(|(index, event)| keep(*index, event, &window.events))
                            .map(|(_, event)| *event);
                        Window { events: kept.collect(), ..window }
                    })
                    .collect::<Vec<_>>()
            };
            let latest = |events: &[Event]| events.iter().map(|event| event.time).max().unwrap_or_default();
            let last = |events: &[Event]| events[events.len() - 1].value;
            let windows = [
                kept(&|index, _, events| index + 3 >= events.len()),
                kept(&|_, _, _| true),
                kept(&|_, event, events| event.time > latest(events) - 150),
                kept(&|_, event, events| event.value.abs_diff(last(events)) < THRESHOLD),
                kept(&|_, event, _| event.value % 2 == 0),
            ];
            // A fully evicted window emits nothing.
            contents(windows.into_iter().flatten().filter(|window| !window.events.is_empty()))
        },
        ..ROW
    },
    Row {
        name: "late events",
        tries: &["WindowedStream::allowed_lateness", "WindowedStream::late_output"],
        run: |job| {
            // Watermarks allow no disorder, so many events are late. Scheduling decides which.
            let strategy = WatermarkStrategy::new(|event: &Event| event.time, LaggingWatermarks::by(0));
            let timed = job.events("events").assign_timestamps_and_watermarks(strategy).uid("times");
            let late = OutputTag::new("late");
            let windowed = timed.key_by(key_of).window(Windows::tumbling(ms(100))).late_output(&late);
            let windowed = windowed.allowed_lateness(ms(50)).trigger(Trigger::event_time().purging());
            let fired = windowed.process(EventNumbersFunction).uid("windows");
            let late = fired.side_output(&late).map(|event: Event| event.number).uid("late");
            job.write(fired.union(late))
        },
        expected: |_| lines(events().iter().map(|event| event.number)),
        ..ROW
    },
];

/// Emits the number of each event in the window.
#[derive(Clone)]
struct EventNumbersFunction;

impl ProcessWindowFunction<u64, Event> for EventNumbersFunction {
    type Out = u64;

    fn process(
        &mut self,
        events: &[Event],
        _context: &mut WindowContext<'_, u64>,
        out: &mut Collector<u64>,
    ) -> Result<(), UserError> {
        events.iter().for_each(|event| out.emit(event.number));
        Ok(())
    }
}

struct OddValueTrigger;

impl CustomTrigger<Event> for OddValueTrigger {
    fn on_element(&self, event: &Event, _: i64, _: TimeWindow, _: &mut TriggerContext<'_>) -> TriggerResult {
        if event.value % 2 == 1 { TriggerResult::Fire } else { TriggerResult::Continue }
    }
}

struct OddValueEvictor;

impl CustomEvictor<Event> for OddValueEvictor {
    fn evict_before(&self, events: &mut Vec<Stamped<Event>>, _: TimeWindow, _: i64) {
        events.retain(|event| event.value.value % 2 == 0);
    }
}
