//! The exactly-once sink beside writers that stand still.

use rdkafka::consumer::{BaseConsumer, Consumer};
use tidemill::{MarkedSink, Text};
use tidemill_kafka::KafkaSink;

use super::{BROKER, ReadCommittedConsumer, TIME, open_transaction};
use crate::frozen::MirroredJob;
use crate::sink_contract::staged;

#[test]
fn foreign_open_transaction_delays_no_reading_of_an_earlier_mark() {
    BROKER.create_topic("beside", 1);
    let mut sink = KafkaSink::new(&BROKER.address, "beside", Text).marks_topic("beside-marks");
    sink.take_over("writer").unwrap();
    sink.write(&staged(&sink, 1), 7).unwrap();
    let _frozen = open_transaction("beside-foreign", "beside-marks", "99", "900000");
    let mut successor = sink.clone();
    successor.take_over("writer").unwrap();
    assert_eq!(successor.mark("writer").unwrap(), Some(7));
}

#[test]
fn mirrored_job_leaves_a_writer_frozen_before_its_write() {
    let mut tail = ReadCommittedConsumer::of_new_topic(&BROKER, "frozen-before", 1);
    let job = MirroredJob::start(&["kafka-slow-trapped", &BROKER.address, "frozen-before"]);
    let frozen = job.freeze_before_write();
    job.outlive(frozen, || tail.values());
}

#[test]
fn mirrored_job_leaves_a_writer_frozen_in_its_transaction() {
    let mut tail = ReadCommittedConsumer::of_new_topic(&BROKER, "frozen-within", 1);
    let job = MirroredJob::start(&["kafka-slow-trapped", &BROKER.address, "frozen-within"]);
    let [all, committed]: [BaseConsumer; 2] = ["read_uncommitted", "read_committed"]
        .map(|level| BROKER.config().set("isolation.level", level).create().unwrap());
    let end = |client: &BaseConsumer, topic| client.fetch_watermarks(topic, 0, TIME).unwrap().1;
    let is_open = |topic| end(&all, topic) > end(&committed, topic);
    // Until the mark is sent, no request to commit can be under way.
    let frozen = job.freeze_in_transaction(|| !is_open("frozen-within-marks") && is_open("frozen-within"));
    job.outlive(frozen, || tail.values());
}
