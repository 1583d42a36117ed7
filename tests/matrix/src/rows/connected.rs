//! Operators over two streams of different types.

use std::collections::BTreeSet;

use tidemill::{
    BroadcastProcessFunction, CoProcessFunction, Collector, KeyedBroadcastProcessFunction, KeyedCoProcessFunction,
    KeyedContext, ProcessContext, StateRegistry, Timer, UserError, ValueState,
};

use crate::events::{Event, events, key_of};
use crate::reference::{by_key, lines};
use crate::row::{ROW, Row};

/// An event as text, with its key: the records of the second stream.
type Text = (u64, String);

fn text(event: Event) -> Text {
    (event.key, event.value.to_string())
}

pub(super) const ROWS: &[Row] = &[
    Row {
        name: "connect, map",
        tries: &["DataStream::connect", "ConnectedStreams::map"],
        run: |job| {
            let both = job.events("left").connect(job.events("right").map(text).uid("text"));
            job.write(both.map(|event| event.value, |text| text.1.len() as u64).uid("both"))
        },
        expected: |_| lines(events().iter().flat_map(|event| [event.value, event.value.to_string().len() as u64])),
        ..ROW
    },
    Row {
        name: "connect, flat_map",
        tries: &["ConnectedStreams::flat_map"],
        run: |job| {
            let both = job.events("left").connect(job.events("right").map(text).uid("text"));
            let both = both.flat_map(
                |event, out| out.extend((0..event.value % 3).map(|number| number.to_string())),
                |text, out| out.push(text.1),
            );
            job.write(both.uid("both"))
        },
        expected: |_| {
            let numbers = |event: &Event| (0..event.value % 3).chain([event.value]).map(|number| number.to_string());
            lines(events().iter().flat_map(numbers))
        },
        ..ROW
    },
    Row {
        name: "connect, process",
        tries: &["ConnectedStreams::process"],
        run: |job| {
            let both = job.events("left").connect(job.events("right").map(text).uid("text"));
            job.write(both.process(EventTimeCoProcess).uid("both"))
        },
        expected: |_| lines(events().iter().flat_map(|event| [event.time, -event.time])),
        ..ROW
    },
    Row {
        name: "keyed connect, map",
        tries: &["ConnectedStreams::key_by", "KeyedConnectedStreams::map"],
        run: |job| {
            let both = job.events("left").connect(job.events("right").map(text).uid("text"));
            let both = both.key_by(|event| event.key, |text| text.0);
            job.write(both.map(|event| event.value, |text| text.1.len() as u64).uid("both"))
        },
        expected: |_| lines(events().iter().flat_map(|event| [event.value, event.value.to_string().len() as u64])),
        ..ROW
    },
    Row {
        name: "keyed connect, process",
        tries: &["KeyedStream::connect", "KeyedConnectedStreams::process"],
        run: |job| {
            let texts = job.events("right").map(text).uid("text").key_by(|text| text.0);
            let both = job.events("left").key_by(key_of).connect(texts);
            job.write(both.process(TotalsCoProcess::default()).uid("both"))
        },
        expected: |_| {
            lines(by_key().into_iter().map(|(key, events)| {
                let length = |event: &Event| event.value.to_string().len();
                (key, events.iter().map(|event| event.value).sum::<u64>(), events.iter().map(length).sum::<usize>())
            }))
        },
        ..ROW
    },
    Row {
        name: "connect_broadcast",
        tries: &["DataStream::connect_broadcast", "BroadcastConnectedStreams::process"],
        run: |job| {
            job.write(
                job.events("left")
                    .connect_broadcast(job.events("right"))
                    .process(BroadcastCountingFunction::default())
                    .uid("seen"),
            )
        },
        // Each subtask emits its broadcast state at the end.
        expected: |setting| {
            let numbers: BTreeSet<u64> = events().iter().map(|event| event.number).collect();
            let passed = lines(events().iter().map(|event| BTreeSet::from([event.number])));
            let seen = lines((0..setting.parallelism).map(|_| numbers.clone()));
            [passed, seen].concat()
        },
        ..ROW
    },
    Row {
        name: "keyed connect_broadcast",
        tries: &["KeyedStream::connect_broadcast", "KeyedBroadcastConnectedStreams::process"],
        run: |job| {
            let both = job.events("left").key_by(key_of).connect_broadcast(job.events("right"));
            job.write(both.process(BroadcastCountingFunction::default()).uid("seen"))
        },
        expected: |_| lines(by_key().into_iter().map(|(key, all)| (key, all.len(), events().len()))),
        ..ROW
    },
];

/// Emits the time of each event, and the negative time of each text.
#[derive(Clone)]
struct EventTimeCoProcess;

impl CoProcessFunction<Event, Text> for EventTimeCoProcess {
    type Out = i64;

    fn process_left(
        &mut self,
        _event: Event,
        context: &mut ProcessContext<'_>,
        out: &mut Collector<i64>,
    ) -> Result<(), UserError> {
        out.emit(context.timestamp().ok_or("the event has no time")?);
        Ok(())
    }

    fn process_right(
        &mut self,
        _text: Text,
        context: &mut ProcessContext<'_>,
        out: &mut Collector<i64>,
    ) -> Result<(), UserError> {
        out.emit(-context.timestamp().ok_or("the text has no time")?);
        Ok(())
    }
}

/// Sums event values and text lengths per key, and emits both at the final watermark.
#[derive(Clone, Default)]
struct TotalsCoProcess {
    values: ValueState<u64>,
    lengths: ValueState<usize>,
}

impl KeyedCoProcessFunction<u64, Event, Text> for TotalsCoProcess {
    type Out = (u64, u64, usize);

    fn open(&mut self, states: &mut StateRegistry<'_, u64>) -> Result<(), UserError> {
        self.values = states.value("values")?;
        self.lengths = states.value("lengths")?;
        Ok(())
    }

    fn process_left(
        &mut self,
        event: Event,
        context: &mut KeyedContext<'_, u64>,
        _out: &mut Collector<Self::Out>,
    ) -> Result<(), UserError> {
        *self.values.get_or_insert_with(context, || 0) += event.value;
        context.set_event_timer(i64::MAX);
        Ok(())
    }

    fn process_right(
        &mut self,
        text: Text,
        context: &mut KeyedContext<'_, u64>,
        _out: &mut Collector<Self::Out>,
    ) -> Result<(), UserError> {
        *self.lengths.get_or_insert_with(context, || 0) += text.1.len();
        context.set_event_timer(i64::MAX);
        Ok(())
    }

    fn on_timer(
        &mut self,
        _timer: Timer,
        context: &mut KeyedContext<'_, u64>,
        out: &mut Collector<Self::Out>,
    ) -> Result<(), UserError> {
        let values = self.values.clear(context);
        let lengths = self.lengths.clear(context);
        out.emit((*context.key(), values.unwrap_or_default(), lengths.unwrap_or_default()));
        Ok(())
    }
}

/// Keeps the numbers of all broadcast events, and counts the others by their keys.
#[derive(Clone, Default)]
struct BroadcastCountingFunction {
    count: ValueState<usize>,
}

fn insert(event: Event, seen: &mut BTreeSet<u64>) -> Result<(), UserError> {
    if seen.insert(event.number) { Ok(()) } else { Err(format!("{event:?} comes again").into()) }
}

impl BroadcastProcessFunction<Event, Event> for BroadcastCountingFunction {
    type State = BTreeSet<u64>;
    type Out = BTreeSet<u64>;

    fn process(
        &mut self,
        event: Event,
        _seen: &BTreeSet<u64>,
        _context: &mut ProcessContext<'_>,
        out: &mut Collector<BTreeSet<u64>>,
    ) -> Result<(), UserError> {
        out.emit(BTreeSet::from([event.number]));
        Ok(())
    }

    fn process_broadcast(
        &mut self,
        event: Event,
        seen: &mut BTreeSet<u64>,
        _context: &mut ProcessContext<'_>,
        _out: &mut Collector<BTreeSet<u64>>,
    ) -> Result<(), UserError> {
        insert(event, seen)
    }

    fn finish(
        &mut self,
        seen: &BTreeSet<u64>,
        _context: &mut ProcessContext<'_>,
        out: &mut Collector<BTreeSet<u64>>,
    ) -> Result<(), UserError> {
        out.emit(seen.clone());
        Ok(())
    }
}

impl KeyedBroadcastProcessFunction<u64, Event, Event> for BroadcastCountingFunction {
    type State = BTreeSet<u64>;
    type Out = (u64, usize, usize);

    fn open(&mut self, states: &mut StateRegistry<'_, u64>) -> Result<(), UserError> {
        self.count = states.value("count")?;
        Ok(())
    }

    fn process(
        &mut self,
        _event: Event,
        _seen: &BTreeSet<u64>,
        context: &mut KeyedContext<'_, u64>,
        _out: &mut Collector<Self::Out>,
    ) -> Result<(), UserError> {
        *self.count.get_or_insert_with(context, || 0) += 1;
        context.set_event_timer(i64::MAX);
        Ok(())
    }

    fn process_broadcast(
        &mut self,
        event: Event,
        seen: &mut BTreeSet<u64>,
        _context: &mut ProcessContext<'_>,
        _out: &mut Collector<Self::Out>,
    ) -> Result<(), UserError> {
        insert(event, seen)
    }

    fn on_timer(
        &mut self,
        _timer: Timer,
        seen: &BTreeSet<u64>,
        context: &mut KeyedContext<'_, u64>,
        out: &mut Collector<Self::Out>,
    ) -> Result<(), UserError> {
        let count = self.count.clear(context).unwrap_or_default();
        out.emit((*context.key(), count, seen.len()));
        Ok(())
    }
}
