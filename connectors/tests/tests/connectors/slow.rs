//! Kafka with several brokers, access rules and quotas. `make verify-all PARTS=connectors-slow` runs these tests.

use std::process::Command;

use rdkafka::admin::{NewTopic, TopicReplication};
use tidemill::{Json, MarkedSink, Source, SplitReader, SplitStatus, Text};
use tidemill_contract::{first_splits, take, wait_for_status};
use tidemill_kafka::{Brokers, KafkaSink, KafkaSource};
use tidemill_test_broker::Broker;
use tidemill_test_servers::{Folder, output, until};

use crate::cluster::Cluster;
use crate::kafka::ReadCommittedConsumer;
use crate::sink_contract::staged;
use crate::{JOB, assert_fails, open, write};

fn placed(broker: &Broker, topic: &str, replicas: &[&[i32]]) {
    let new = NewTopic::new(topic, replicas.len().try_into().unwrap(), TopicReplication::Variable(replicas));
    broker.create(&new.set("unclean.leader.election.enable", "true"));
}

#[test]
fn an_unclean_election_fails_running_and_restored_readers() {
    let mut brokers = Broker::cluster(3, "unclean.leader.election.interval.ms=1000");
    placed(&brokers[0], "cut", &[&[2, 3]]);
    let fill = |broker: &Broker, numbers: std::ops::Range<u8>| broker.fill("cut", numbers.map(|number| (0, 1, number)));
    fill(&brokers[0], 0..10);
    brokers[2].kill();
    fill(&brokers[0], 10..20);
    let source = KafkaSource::new(&brokers[0].address, ["cut"]).values(Json::<u8>::new());
    let mut reader = open(&source);
    take(&mut reader, 20).unwrap();
    let split = reader.split();
    brokers[1].kill();
    brokers[2].kill_and_restart();
    brokers[0].await_partitions("cut", 1);
    fill(&brokers[0], 110..130);
    assert_fails(take(&mut reader, 1), &["reset_partition"]);
    drop(reader);
    assert_fails(take(&mut source.reader(split).unwrap(), 1), &["reset_partition"]);
}

#[test]
fn an_unreachable_partition_is_not_idle_and_shows_in_the_status() {
    let (mut brokers, mut cluster) = (Broker::cluster(2, ""), Cluster::start(1));
    placed(&brokers[0], "away", &[&[2]]);
    placed(&brokers[0], "copy", &[&[1]]);
    brokers[0].fill("away", [(0, 1, 1)]);
    let source = KafkaSource::new(&brokers[0].address, ["away"]).values(Json::<u8>::new());
    let split = first_splits(&source).remove(0);
    cluster.run(1, None, &["kafka-readers", &brokers[0].address, "away", "copy"]);
    cluster.await_checkpoint();
    brokers[1].kill();
    let mut reader = source.reader(split).unwrap();
    let is_away = |status: &SplitStatus| {
        assert_ne!(*status, SplitStatus::CaughtUp);
        *status != SplitStatus::Behind
    };
    wait_for_status(&mut reader, is_away).unwrap();
    let is_shown = || cluster.status().to_string().contains("cannot reach the partitions");
    until("the status tells of the outage", is_shown);
    brokers[1].kill_and_restart();
    assert_eq!(take(&mut reader, 1).unwrap(), [1]);
    until("the status is clear", || !is_shown());
}

#[test]
fn commit_marker_topic_needs_the_outputs_replication_factor() {
    let brokers = Broker::cluster(2, "");
    placed(&brokers[0], "one", &[&[1]]);
    placed(&brokers[0], "two", &[&[1, 2]]);
    write(KafkaSink::new(&brokers[0].address, "one", Text), vec![1]).unwrap();
    assert_fails(write(KafkaSink::new(&brokers[0].address, "two", Text), vec![1]), &["has 1 replicas"]);
}

#[test]
fn sink_commits_a_backlog_despite_a_producer_quota() {
    let broker = Broker::start();
    let mut tail = ReadCommittedConsumer::of_new_topic(&broker, "throttled", 1);
    broker.tool(
        "org.apache.kafka.tools.ConfigCommand",
        "--alter --add-config producer_byte_rate=200000 --client-defaults",
    );
    let brokers = Brokers::new(&broker.address).option("transaction.timeout.ms", "15000");
    write(KafkaSink::new(brokers, "throttled", Text), vec!["x".repeat(10_000); 800]).unwrap();
    assert_eq!(tail.messages().len(), 800);
}

#[test]
fn a_backlog_of_many_partitions_takes_little_memory() {
    let broker = Broker::start();
    let peak_megabytes = |topic: &str, compression: &str, count: i32, bytes: usize| {
        broker.create(&NewTopic::new(topic, 16, TopicReplication::Fixed(1)).set("compression.type", compression));
        let value = "x".repeat(bytes);
        (0..16).for_each(|partition| broker.fill(topic, (0..count).map(|_| (partition, 1, &value))));
        let status = output(Command::new(JOB).args(["-p", "1", "kafka-backlog", &broker.address, topic]));
        let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.split_whitespace().next()).unwrap();
        peak.parse::<u64>().unwrap() / 1024
    };
    let base = peak_megabytes("few", "producer", 1, 10);
    let further = [peak_megabytes("small", "producer", 90_000, 10), peak_megabytes("large", "producer", 20_000, 1000)];
    assert!(further.iter().all(|peak| *peak < base + 64), "{further:?} MB, and {base} MB without a backlog");
}

#[test]
fn expired_transactional_id_is_reported_and_no_record_is_lost() {
    let settings =
        "transactional.id.expiration.ms=3000\ntransaction.remove.expired.transaction.cleanup.interval.ms=500";
    let broker = Broker::cluster(1, settings).remove(0);
    let mut tail = ReadCommittedConsumer::of_new_topic(&broker, "quiet", 1);
    let sink = KafkaSink::new(&broker.address, "quiet", Text);
    let mut writer = sink.clone();
    writer.take_over("quiet").unwrap();
    writer.write(&staged(&sink, 1_u8), 1).unwrap();
    let is_listed = || broker.tool("org.apache.kafka.tools.TransactionsCommand", "list").contains("tidemill-quiet");
    until("the id expires", || !is_listed());
    assert_fails(writer.write(&staged(&sink, 2), 2), &["not currently assigned to its transactional id", "a restart"]);
    let mut successor = sink.clone();
    successor.take_over("quiet").unwrap();
    assert_eq!(successor.mark("quiet").unwrap(), Some(1));
    successor.write(&staged(&sink, 2), 2).unwrap();
    assert_eq!(tail.values::<u8>(), [1, 2]);
}

#[test]
fn a_changed_password_and_missing_rights_fail_the_task() {
    let settings = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
        super.users=User:ANONYMOUS
        connections.max.reauth.ms=3000";
    let (broker, folder) = (Broker::cluster(1, settings).remove(0), Folder::default());
    let set_password = |password| {
        broker.tool(
            "org.apache.kafka.tools.ConfigCommand",
            &format!("--alter --add-config SCRAM-SHA-256=[password={password}] --user ann"),
        );
        folder.write("password", password);
    };
    let rights = |words| {
        broker.tool("org.apache.kafka.tools.AclCommand", &format!("--force --allow-principal User:ann {words}"))
    };
    set_password("first");
    broker.create_topic("guarded", 1);
    broker.fill("guarded", [(0, 1, 1)]);
    rights("--add --operation Read --operation Write --topic guarded");
    let brokers = Brokers::new(&broker.secure_address)
        .option("security.protocol", "sasl_ssl")
        .option("ssl.ca.location", &broker.certificate)
        .option("sasl.mechanism", "SCRAM-SHA-256")
        .option("sasl.username", "ann")
        .option_from_file("sasl.password", folder.path("password"));
    let source = || KafkaSource::new(brokers.clone(), ["guarded"]).values(Json::<u8>::new());
    let mut reader = open(&source());
    take(&mut reader, 1).unwrap();
    set_password("second");
    assert_fails(take(&mut reader, 1), &["check the password"]);

    let sink = KafkaSink::new(brokers.clone(), "guarded", Text);
    rights("--add --operation Write --operation Create --topic tidemill-marks --resource-pattern-type literal");
    rights("--add --operation Write --transactional-id tidemill- --resource-pattern-type prefixed");
    let mut opening = sink.clone();
    opening.take_over("opening").unwrap();
    assert_fails(opening.write(&[], 0), &["read commit marks", "grant the rights"]);
    rights("--add --operation Read --topic tidemill-marks");
    write(sink, vec![2]).unwrap();
    let mut reader = source().reader(reader.split()).unwrap();
    assert_eq!(take(&mut reader, 1).unwrap(), [2]);
    rights("--remove --operation Read --topic guarded");
    assert_fails(take(&mut reader, 1), &["grant the rights"]);
}
