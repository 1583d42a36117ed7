//! What the sinks write, and their guarantees.

use rdkafka::Message as _;
use tidemill::{Json, MarkedSink, Text, WatermarkStrategy};
use tidemill_kafka::{Brokers, Header, KafkaSink, KafkaSource, Message};
use tidemill_test_servers::Folder;

use super::{BROKER, ReadCommittedConsumer, open_transaction};
use crate::sink_contract::{
    assert_each_at_least_once, assert_each_once, assert_each_once_in_order_by_digit, staged, survive,
};
use crate::{assert_fails, embedded};

#[test]
fn each_record_is_written_once_and_in_order_by_key() {
    let mut tail = ReadCommittedConsumer::of_new_topic(&BROKER, "once", 3);
    assert_each_once_in_order_by_digit(&survive(&["kafka", &BROKER.address, "once"], || (), || tail.values()));
}

#[test]
fn at_least_once_sink_writes_every_record() {
    let mut tail = ReadCommittedConsumer::of_new_topic(&BROKER, "at-least", 3);
    assert_each_at_least_once(&survive(&["kafka-at-least-once", &BROKER.address, "at-least"], || (), || tail.values()));
}

#[test]
fn new_writer_aborts_the_open_transaction_and_finds_the_last_commit() {
    let mut tail = ReadCommittedConsumer::of_new_topic(&BROKER, "hidden", 1);
    let mut sink =
        KafkaSink::new(&BROKER.address, "hidden", Text).marks_topic("own-marks").transactional_id_prefix("own-");
    let _dead = open_transaction("own-writer", "hidden", "1", "900000");
    sink.take_over("writer").unwrap();
    let _foreign = open_transaction("foreign", "own-marks", "99", "5000");
    sink.write(&staged(&sink, 2), 7).unwrap();
    assert_eq!(sink.mark("writer").unwrap(), Some(7));
    assert_eq!(sink.mark("key").unwrap(), None, "an aborted mark does not count");
    assert_eq!(tail.values::<u64>(), [2]);
}

#[test]
fn keys_headers_timestamps_and_tombstones_round_trip() {
    let mut tail = ReadCommittedConsumer::of_new_topic(&BROKER, "whole", 7);
    let headers = || vec![Header { key: "a".into(), value: Some(vec![0]) }, Header { key: "a".into(), value: None }];
    let sink = KafkaSink::new(&BROKER.address, "whole", Text).key_bytes(|_| Some(b"foobar"));
    let sink = sink.headers(move |_| headers()).tombstone_if(|time| *time == 2);
    for is_immediate in [false, true] {
        let env = embedded(1);
        let times = env.from_collection(vec![1, 2, i64::MAX - 1]);
        let times =
            times.assign_timestamps_and_watermarks(WatermarkStrategy::monotonous(|time: &i64| *time)).rebalance();
        if is_immediate {
            times.sink_to(sink.clone().at_least_once());
        } else {
            times.sink_with_marks(sink.clone());
        }
        env.execute("write").unwrap();
    }
    // Java's murmur2 of the key is -790332482.
    let partition = (-790_332_482 & i32::MAX) % 7;
    assert_eq!(tail.messages().iter().map(|message| message.partition()).collect::<Vec<_>>(), [partition; 6]);
    let (env, source) = (embedded(2), KafkaSource::new(&BROKER.address, ["whole"]).bounded());
    let values = env.from_source(source.clone().values(Text)).collect();
    let messages = env.from_source(source.messages(Json::<i64>::new())).collect();
    let result = env.execute("read").unwrap();
    assert_eq!(result.collected(&values).unwrap().len(), 4);
    let messages = result.collected(&messages).unwrap();
    for (read, offset) in [(&messages[..3], 0), (&messages[3..], 4)] {
        let (topic, key) = ("whole".into(), Some(b"foobar".to_vec()));
        assert_eq!(
            read[0],
            Message { topic, partition, offset, timestamp: Some(1), key, value: Some(1), headers: headers() }
        );
        assert_eq!((read[1].timestamp, read[1].value), (Some(2), None));
        assert!(read[2].timestamp < read[2].value, "a time that Kafka would refuse is replaced");
    }
}

#[test]
fn staged_record_encoding_is_stable() {
    let sink = KafkaSink::new("", "", Text).headers(|_| vec![Header { key: "h".into(), value: Some(vec![]) }]);
    assert_eq!(staged(&sink, 7), b"\x01\0\0\0\0\0\0\0\0\xff\xff\xff\xff\x01\0\0\x007\x09\0\0\0\x01\0\0\0h\0\0\0\0");
}

#[test]
fn tls_a_password_from_a_file_compression_and_a_small_queue_work_together() {
    let (mut tail, folder) = (ReadCommittedConsumer::of_new_topic(&BROKER, "secure", 1), Folder::default());
    let brokers = Brokers::new(&BROKER.secure_address)
        .option("security.protocol", "sasl_ssl")
        .option("ssl.ca.location", &BROKER.certificate)
        .option("sasl.mechanism", "PLAIN")
        .option("sasl.username", "tide")
        .option_from_file("sasl.password", folder.path("password"))
        .option("compression.type", "zstd")
        .option("queue.buffering.max.messages", "100");
    let write = || {
        let env = embedded(1);
        env.generate_sequence(0..1000, None).sink_with_marks(KafkaSink::new(brokers.clone(), "secure", Text));
        env.execute("write")
    };
    assert_fails(write(), &["sasl.password", "put the file on every task manager"]);
    folder.write("password", "wrong\n");
    assert_fails(write(), &["Invalid username or password", &BROKER.secure_address]);
    folder.write("password", "mill\n");
    write().unwrap();
    assert_each_once(&tail.values());
    assert_eq!(super::source::read(KafkaSource::new(brokers, ["secure"])).unwrap().len(), 1000);
}

#[test]
fn misconfiguration_errors_state_the_remedy() {
    BROKER.create_topic("mistakes", 1);
    let write = |(key, value): (&str, &str), topic, bytes| {
        let (env, brokers) = (embedded(1), Brokers::new(&BROKER.address).option(key, value));
        env.from_collection(vec!["x".repeat(bytes)]).sink_to(KafkaSink::new(brokers, topic, Text).at_least_once());
        env.execute("write")
    };
    assert_fails(write(("acks", "all"), "absent", 1), &["topic \"absent\" does not exist", "create it"]);
    assert_fails(write(("acks", "all"), "mistakes", 2_000_000), &["exceeds the limit of 1048588"]);
    assert_fails(
        write(("message.max.bytes", "3000000"), "mistakes", 2_000_000),
        &["raise the topic's max.message.bytes"],
    );
    assert_fails(write(("transactional.id", "x"), "mistakes", 1), &["transactional_id_prefix"]);
    let error = write(("sasl.pasword", "hunter2"), "mistakes", 1).unwrap_err().to_string();
    assert!(error.contains("sasl.pasword") && !error.contains("hunter2"), "{error}");
}
