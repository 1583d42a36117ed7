//! Cost of sending a 16-byte record between tasks, within a process and over a loopback connection.

use std::time::Duration;

use criterion::{Criterion, Throughput};
use crossbeam_channel::Receiver;
use tidemill_dataflow::flow::{Flow, FlowBuilder, UnkeyedPartitioning};
use tidemill_dataflow::key_selector::ComputedKey;
use tidemill_dataflow::operator::Map;
use tidemill_dataflow::pipe::Input;
use tidemill_dataflow::sink::FunctionSink;
use tidemill_dataflow::source::{FromSource, SequenceSource};
use tidemill_dataflow::support::counter::Counters;
use tidemill_model::job::RuntimeMode;

use crate::job::Job;
use crate::meter::{BLOCK, meter};

type Pair = (u64, u64);

/// Measures the process's CPU time, including both tasks and the connection's threads. One iteration sends a block of
/// records through an exchange, in full batches.
pub(crate) fn benches(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("exchange");
    group.throughput(Throughput::Elements(BLOCK));
    let mut measure = |name: &str, start: fn() -> Job| {
        group.bench_function(name, |bencher| {
            let job = start();
            bencher.iter_custom(|iterations| job.process_cpu(iterations));
        });
    };
    measure("in process, 1 to 1", || {
        let (flow, blocks) = flow(Exchange::Forward);
        Job::start(flow, blocks)
    });
    measure("in process, 1 to 2 by key", || {
        let (flow, blocks) = flow(Exchange::ByKey);
        Job::start(flow, blocks)
    });
    measure("loopback TCP, 1 to 1", || {
        let (flow, blocks) = flow(Exchange::Forward);
        Job::start_over_tcp(flow, blocks)
    });
    group.finish();
}

enum Exchange {
    Forward,
    ByKey,
}

fn flow(exchange: Exchange) -> (Flow, Receiver<Duration>) {
    let (meter, blocks) = meter();
    let mut builder = FlowBuilder::new(Counters::default());
    let vertex = builder.add_vertex(1);
    let source = builder.add_operator(vertex, "Source", Vec::new());
    builder.mark_unbounded(source);
    let numbers = FromSource::new(SequenceSource::new(0, None, None));
    let map = builder.add_operator(vertex, "Map", Vec::new());
    let pairs = Map::new(numbers, |number: u64| (number, number ^ 1), map);
    let behind = match exchange {
        Exchange::Forward => {
            let behind = builder.add_vertex(1);
            builder.exchange(vertex, pairs, behind, UnkeyedPartitioning::Forward);
            behind
        }
        Exchange::ByKey => {
            let behind = builder.add_vertex(2);
            builder.exchange_hashed(vertex, pairs, ComputedKey::new(|pair: &Pair| pair.0), behind);
            behind
        }
    };
    let sink = builder.add_operator(behind, "Sink", Vec::new());
    builder.end_in_sink(behind, Input::<Pair>::new(), FunctionSink::new(meter, sink));
    (builder.build(RuntimeMode::Streaming).expect("a source, an exchange and a sink"), blocks)
}
