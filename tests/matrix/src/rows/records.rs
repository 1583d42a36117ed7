//! Operators that take records one by one.

use std::future::pending;
use std::time::Duration;

use tidemill::{AsyncOptions, Collector, OutputTag, ProcessContext, ProcessFunction, Subtask, UserError};

use crate::events::{Event, events};
use crate::reference::lines;
use crate::row::{ROW, Row};

/// Capacity of asynchronous operators.
const CALLS: usize = 8;

/// Call timeout. Calls complete either immediately or never.
const CALL_MAX: Duration = Duration::from_millis(1);

pub(super) const ROWS: &[Row] = &[
    Row {
        name: "map",
        tries: &["DataStream::map"],
        run: |job| job.write(job.events("events").map(|event| event.value * 2).uid("map")),
        expected: |_| lines(events().iter().map(|event| event.value * 2)),
        ..ROW
    },
    Row {
        name: "filter",
        tries: &["DataStream::filter"],
        run: |job| job.write(job.events("events").filter(|event| event.value % 3 == 0).uid("filter")),
        expected: |_| lines(events().iter().filter(|event| event.value % 3 == 0)),
        ..ROW
    },
    Row {
        name: "flat_map",
        tries: &["DataStream::flat_map"],
        run: |job| job.write(job.events("events").flat_map(|event| 0..event.value % 4).uid("flat-map")),
        expected: |_| lines(events().iter().flat_map(|event| 0..event.value % 4)),
        ..ROW
    },
    Row {
        name: "flat_map_into",
        tries: &["DataStream::flat_map_into"],
        run: |job| {
            let numbers = job.events("events").flat_map_into(|event, out| out.extend(0..event.value % 4));
            job.write(numbers.uid("flat-map"))
        },
        expected: |_| lines(events().iter().flat_map(|event| 0..event.value % 4)),
        ..ROW
    },
    Row {
        name: "process, side output",
        tries: &["DataStream::process", "DataStream::side_output"],
        run: |job| {
            let odd = OutputTag::new("odd");
            let even = job.events("events").process(OddToSideOutput(odd.clone())).uid("process");
            let odd = even.side_output(&odd);
            job.write(even.union(odd.map(|text| text.len() as u64).uid("length")))
        },
        expected: |_| {
            let text = |event: &Event| format!("{event:?}").len() as u64;
            lines(events().iter().map(|event| if event.value % 2 == 0 { event.value } else { text(event) }))
        },
        ..ROW
    },
    Row {
        name: "process with a state of its own",
        tries: &["DataStream::process"],
        run: |job| job.write(job.events("events").process(BufferUntilEnd::default()).uid("process")),
        expected: |_| lines(events().iter().map(|event| event.number)),
        ..ROW
    },
    Row {
        name: "map_async",
        tries: &["DataStream::map_async"],
        run: |job| {
            let call = |event: Event| async move {
                tokio::time::sleep(Duration::from_micros(event.value)).await;
                Ok(event.value * 2)
            };
            let ordered = job.events("events").map_async(AsyncOptions::ordered(CALLS), call).uid("ordered");
            job.write(ordered.map_async(AsyncOptions::unordered(CALLS), async |value| Ok(value + 1)).uid("unordered"))
        },
        expected: |_| lines(events().iter().map(|event| event.value * 2 + 1)),
        ..ROW
    },
    Row {
        name: "map_async_or_else",
        tries: &["DataStream::map_async_or_else"],
        run: |job| {
            let options = AsyncOptions::unordered(CALLS).with_timeout(CALL_MAX);
            let call = |event: Event| async move {
                if event.value.is_multiple_of(2) { Ok(event.value) } else { pending().await }
            };
            job.write(job.events("events").map_async_or_else(options, call, |event| Ok(event.value + 100)).uid("call"))
        },
        expected: |_| {
            lines(events().iter().map(|event| if event.value % 2 == 0 { event.value } else { event.value + 100 }))
        },
        ..ROW
    },
    Row {
        name: "flat_map_async",
        tries: &["DataStream::flat_map_async"],
        run: |job| {
            let call = |event: Event| async move { Ok(0..event.value % 4) };
            job.write(job.events("events").flat_map_async(AsyncOptions::ordered(CALLS), call).uid("call"))
        },
        expected: |_| lines(events().iter().flat_map(|event| 0..event.value % 4)),
        ..ROW
    },
];

/// Emits even values, and sends events with odd values to a side output as text.
#[derive(Clone)]
struct OddToSideOutput(OutputTag<String>);

impl ProcessFunction<Event> for OddToSideOutput {
    type Out = u64;

    fn process(
        &mut self,
        event: Event,
        context: &mut ProcessContext<'_>,
        out: &mut Collector<u64>,
    ) -> Result<(), UserError> {
        if event.value.is_multiple_of(2) {
            out.emit(event.value);
        } else {
            context.output(&self.0, format!("{event:?}"));
        }
        Ok(())
    }
}

/// Buffers all event numbers and emits them at the end of input.
#[derive(Clone, Default)]
struct BufferUntilEnd {
    subtask: Option<Subtask>,
    numbers: Vec<u64>,
}

impl ProcessFunction<Event> for BufferUntilEnd {
    type Out = u64;
    const SHARES_SNAPSHOTS: bool = true;

    fn open(&mut self, subtask: Subtask) -> Result<(), UserError> {
        self.subtask = Some(subtask);
        Ok(())
    }

    fn process(
        &mut self,
        event: Event,
        _context: &mut ProcessContext<'_>,
        _out: &mut Collector<u64>,
    ) -> Result<(), UserError> {
        self.numbers.push(event.number);
        Ok(())
    }

    fn snapshot(&self) -> Result<Option<Vec<u8>>, UserError> {
        let parallelism = self.subtask.map(|subtask| subtask.parallelism);
        Ok(Some(serde_json::to_vec(&(parallelism, &self.numbers))?))
    }

    /// Restores this subtask's share. After rescaling, every subtask receives all snapshots.
    fn restore(&mut self, snapshots: Vec<Vec<u8>>) -> Result<(), UserError> {
        let Subtask { index, parallelism } = self.subtask.ok_or("it was not opened")?;
        for snapshot in snapshots {
            let (before, numbers): (Option<u32>, Vec<u64>) = serde_json::from_slice(&snapshot)?;
            let is_mine =
                |number: &u64| before == Some(parallelism) || number % u64::from(parallelism) == u64::from(index);
            self.numbers.extend(numbers.into_iter().filter(is_mine));
        }
        Ok(())
    }

    fn finish(&mut self, _context: &mut ProcessContext<'_>, out: &mut Collector<u64>) -> Result<(), UserError> {
        self.numbers.drain(..).for_each(|number| out.emit(number));
        Ok(())
    }
}
