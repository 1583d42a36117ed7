//! Tests of exchanging records so large that a batch exceeds one frame.

use std::net::TcpListener;

use tidemill_proto::pb;

use super::*;
use crate::engine::frame::MAX_PAYLOAD_BYTES;
use crate::flow::UnkeyedPartitioning;
use crate::network::{ExecutorIdentity, Handshake, TcpNetwork, message};
use crate::pipe::Input;

const MIB: usize = 1024 * 1024;

/// Builds a flow that sends `count` strings of `bytes` bytes between two vertices.
fn strings(count: u64, bytes: usize) -> Flow {
    let mut builder = FlowBuilder::new(Counters::default());
    let source = builder.add_vertex(1);
    builder.add_operator(source, "Source", Vec::new());
    let numbers = FromSource::new(SequenceSource::new(0, Some(count), None));
    let map = builder.add_operator(source, "Map", Vec::new());
    let strings = Map::new(numbers, move |_: u64| "x".repeat(bytes), map);
    let target = builder.add_vertex(1);
    builder.exchange(source, strings, target, UnkeyedPartitioning::Forward);
    builder.add_operator(target, "Sink", Vec::new());
    builder.end_in_sink(target, Input::<String>::new(), DiscardSink);
    builder.build(RuntimeMode::Streaming).unwrap()
}

/// Runs each vertex in its own executor and returns the sink's record count.
fn run(flow: Flow) -> Result<u64, Failure> {
    let ids = [1, 2].map(|number| format!("{number:032x}").parse::<TaskManagerId>().unwrap());
    let ports = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let mut deployment = deployment(&flow, AttemptNumber(0));
    let locations = ids.iter().zip(&ports).map(|(id, port)| {
        let data_address = port.local_addr().unwrap().to_string();
        (*id, TaskManagerLocation { id: *id, name: TaskManagerName("tm".into()), data_address })
    });
    deployment.schedule.task_managers = locations.collect();
    for (scheduled, id) in deployment.schedule.attempts.values_mut().zip(ids) {
        scheduled.slot.task_manager = id;
    }
    let flow = Arc::new(flow);
    let (events_tx, events) = bounded(1000);
    let cluster = "0190f3a1b2c37d4e8f00112233445567".parse().unwrap();
    let networks = ids.map(|task_manager| {
        let identity = ExecutorIdentity { cluster, job: job(), attempt: AttemptNumber(0), task_manager };
        Arc::new(TcpNetwork::new(identity, flow.graph(), &deployment.schedule))
    });
    let executors: Vec<Executor> = ids
        .iter()
        .zip(&networks)
        .zip(&deployment.start)
        .map(|((id, network), start)| {
            let mut executor =
                Executor::new(job(), Arc::clone(&flow), *id, Arc::clone(network) as _, events_tx.clone());
            executor.deploy(&JobDeployment { start: vec![*start], ..deployment.clone() });
            executor
        })
        .collect();
    // The executor with the smaller id dials.
    let (stream, _) = ports[1].accept().unwrap();
    let handshake = message::read::<pb::DataHandshake>(&stream, 1024).unwrap().unwrap();
    networks[1].accept(Handshake::try_from(handshake).unwrap(), stream);
    for end in (0..2).flat_map(|_| ends(&events, 1)) {
        if let TerminalState::Failed(failure) = end {
            return Err(failure);
        }
    }
    Ok(executors[1].watch().get().records_out)
}

#[test]
fn batch_larger_than_a_frame_is_sent_in_several_frames() {
    assert_eq!(run(strings(5, 15 * MIB)), Ok(5));
}

#[test]
fn oversized_record_fails_the_job_permanently() {
    let failure = run(strings(1, MAX_PAYLOAD_BYTES)).unwrap_err();
    assert_eq!(failure.kind, FailureKind::InvalidInput, "{failure}");
    assert!(failure.message.contains("exceed the limit of 67108864"), "{failure}");
}

#[test]
fn local_channel_queues_few_large_records() {
    let queued = fill_output_and_cancel(strings(u64::MAX, 10 * 1024));
    // Allow one megabyte per queue entry, one for the open batch, and the source's counting granularity.
    assert!(queued < 5_000, "{queued} records of 10 KiB wait");
}
