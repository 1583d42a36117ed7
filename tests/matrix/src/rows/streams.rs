//! Rows for union, shared streams, partitioning, chaining and slot sharing.

use crate::events::events;
use crate::reference::{lines, stretches};
use crate::row::{ROW, Row};
use crate::setting::{ExecutionScenario, PARALLELISM_BETWEEN};

pub(super) const ROWS: &[Row] = &[
    Row {
        name: "union",
        tries: &["DataStream::union"],
        run: |job| {
            let small = job.events("left").map(|event| event.value).uid("small");
            job.write(small.union(job.events("right").map(|event| event.value + 100).uid("large")))
        },
        expected: |_| lines(events().iter().flat_map(|event| [event.value, event.value + 100])),
        ..ROW
    },
    Row {
        name: "share",
        tries: &["DataStream::share", "Shared::stream"],
        run: |job| {
            let shared = job.events("events").share();
            let odd = shared.stream().filter(|event| event.value % 2 == 1).uid("odd");
            job.write(shared.stream().union(odd))
        },
        expected: |_| lines(events().iter().flat_map(|event| vec![*event; if event.value % 2 == 1 { 2 } else { 1 }])),
        ..ROW
    },
    Row {
        name: "rebalance",
        tries: &["DataStream::rebalance"],
        run: |job| job.write(job.events("events").rebalance()),
        expected: |_| lines(events()),
        ..ROW
    },
    Row {
        name: "rescale",
        tries: &["DataStream::rescale"],
        run: |job| job.write(job.events("events").rescale()),
        expected: |_| lines(events()),
        ..ROW
    },
    Row {
        name: "shuffle",
        tries: &["DataStream::shuffle"],
        run: |job| job.write(job.events("events").shuffle()),
        expected: |_| lines(events()),
        ..ROW
    },
    Row {
        name: "global",
        tries: &["DataStream::global"],
        run: |job| job.write(job.events("events").global()),
        expected: |_| lines(events()),
        ..ROW
    },
    Row {
        name: "forward",
        tries: &["DataStream::forward"],
        run: |job| job.write(job.events("events").forward()),
        expected: |_| lines(events()),
        ..ROW
    },
    Row {
        name: "broadcast",
        tries: &["DataStream::broadcast"],
        run: |job| job.write(job.events("events").broadcast()),
        // Each event is written once per subtask of the job that reads it.
        expected: |setting| {
            let between =
                if setting.course == ExecutionScenario::HandOver { PARALLELISM_BETWEEN } else { setting.parallelism };
            let often = |times: u32| move |event| std::iter::repeat_n(event, usize::try_from(times).unwrap_or(0));
            let stretches =
                stretches(setting).into_iter().zip([setting.parallelism_before(), between, setting.parallelism]);
            lines(stretches.flat_map(|(events, subtasks)| events.into_iter().flat_map(often(subtasks))))
        },
        ..ROW
    },
    Row {
        name: "partition_custom",
        tries: &["DataStream::partition_custom"],
        run: |job| {
            let by_value =
                |event: &crate::events::Event, consumers| usize::try_from(event.value).unwrap_or(0) % consumers;
            job.write(job.events("events").partition_custom(by_value))
        },
        expected: |_| lines(events()),
        ..ROW
    },
    Row {
        name: "chains and slots",
        tries: &[
            "DataStream::set_parallelism",
            "DataStream::start_new_chain",
            "DataStream::disable_chaining",
            "DataStream::slot_sharing_group",
            "DataStream::co_locate_with",
            "DataStream::name",
        ],
        run: |job| {
            let values = job.events("events").map(|event| event.value).uid("value").start_new_chain();
            let two = values.map(|value| value + 1).uid("one-more").name("One more").set_parallelism(2);
            let alone = two.map(|value| value * 2).uid("double").disable_chaining();
            let other = job.events("others").map(|event| event.value).uid("other").set_parallelism(2);
            let beside = alone.map(|value| value).uid("beside").start_new_chain().co_locate_with(&other);
            job.write(beside.union(other).map(|value| value).uid("elsewhere").slot_sharing_group("elsewhere"))
        },
        expected: |_| lines(events().iter().flat_map(|event| [(event.value + 1) * 2, event.value])),
        ..ROW
    },
];
