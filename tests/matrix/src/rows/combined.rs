//! Functions that combine their records before the exchange. The rows of windows cover the built-in aggregates.

use tidemill::{
    Aggregate, Collector, KeyedContext, KeyedProcessFunction, StateRegistry, Timer, UserError, ValueState, Windows,
};

use crate::events::{Event, key_of};
use crate::reference::{by_key, lines, ms, regular};
use crate::row::{ROW, Row};

pub(super) const ROWS: &[Row] = &[
    Row {
        name: "combined windows",
        tries: &["WindowedStream::aggregate_combined"],
        run: |job| {
            let windowed = job.events("events").key_by(key_of).window(Windows::sliding(ms(600), ms(300)));
            job.write(
                windowed
                    .aggregate_combined(combine, ValueSum, |key, window, sum| (*key, window.start, sum))
                    .uid("sums"),
            )
        },
        expected: |_| lines(regular(600, 300, 0).iter().map(|window| (window.key, window.start, sum(&window.events)))),
        ..ROW
    },
    Row {
        name: "combined function",
        tries: &["KeyedStream::process_combined"],
        run: |job| {
            job.write(job.events("events").key_by(key_of).process_combined(combine, FinalSum::default()).uid("sums"))
        },
        expected: |_| lines(by_key().iter().map(|(key, events)| (key, sum(events)))),
        ..ROW
    },
];

fn sum(events: &[Event]) -> u64 {
    events.iter().map(|event| event.value).sum()
}

fn combine(_: &u64, held: &mut Event, event: Event) -> Option<Event> {
    held.value += event.value;
    None
}

#[derive(Clone)]
struct ValueSum;

impl Aggregate<Event> for ValueSum {
    type Accumulator = u64;
    type Out = u64;

    fn create(&mut self) -> u64 {
        0
    }

    fn add(&mut self, sum: &mut u64, event: Event) {
        *sum += event.value;
    }

    fn merge(&mut self, sum: &mut u64, later: u64) {
        *sum += later;
    }

    fn result(&mut self, sum: u64) -> u64 {
        sum
    }
}

/// Emits each key's sum at the end of input.
#[derive(Clone, Default)]
struct FinalSum(ValueState<u64>);

impl KeyedProcessFunction<u64, Event> for FinalSum {
    type Out = (u64, u64);

    fn open(&mut self, states: &mut StateRegistry<'_, u64>) -> Result<(), UserError> {
        self.0 = states.value("sum")?;
        Ok(())
    }

    fn process(
        &mut self,
        event: Event,
        context: &mut KeyedContext<'_, u64>,
        _: &mut Collector<(u64, u64)>,
    ) -> Result<(), UserError> {
        *self.0.get_or_insert_with(context, || 0) += event.value;
        context.set_event_timer(i64::MAX);
        Ok(())
    }

    fn on_timer(
        &mut self,
        _: Timer,
        context: &mut KeyedContext<'_, u64>,
        out: &mut Collector<(u64, u64)>,
    ) -> Result<(), UserError> {
        out.emit((*context.key(), self.0.clear(context).unwrap_or(0)));
        Ok(())
    }
}
