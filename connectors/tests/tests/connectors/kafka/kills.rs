//! A join of two topics into a third, while it is rescaled, and the broker, a task manager and the leader are killed.

use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use rdkafka::error::KafkaError;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use tidemill_test_broker::Broker;
use tidemill_test_servers::until;

use super::{ReadCommittedConsumer, TIME};
use crate::cluster::Cluster;
use crate::sink_contract::assert_each_once;

/// The input topics, with their numbers of partitions.
const INPUTS: [(&str, i32); 2] = [("left", 3), ("right", 4)];

/// Writes ascending numbers to both inputs, and returns their count.
///
/// Without transactions, librdkafka's idempotent producer sometimes repeats a batch after the broker's death.
fn feed(producer: &BaseProducer, stopped: &Receiver<()>) -> usize {
    const BATCH: i32 = 200;
    producer.init_transactions(TIME).unwrap();
    let mut count = 0;
    while stopped.recv_timeout(Duration::from_millis(100)) == Err(RecvTimeoutError::Timeout) {
        producer.begin_transaction().unwrap();
        for number in count..count + BATCH {
            for (topic, partitions) in INPUTS {
                let record =
                    BaseRecord::<(), _>::to(topic).partition(number % partitions).timestamp(i64::from(number) + 1);
                // Sending fails only in a broken transaction, which the commit reports.
                let _ = producer.send(record.payload(&number.to_string()));
            }
        }
        match producer.commit_transaction(TIME) {
            Ok(()) => count += BATCH,
            Err(KafkaError::Transaction(error)) if error.txn_requires_abort() => {
                producer.abort_transaction(TIME).unwrap()
            }
            Err(error) => panic!("feed the inputs: {error}"),
        }
    }
    count.try_into().unwrap()
}

/// Runs one round of kills, or as many as `KILL_SECONDS` takes.
#[test]
fn join_is_exactly_once_through_rescales_and_kills() {
    let seconds = std::env::var("KILL_SECONDS").map_or(0, |text| text.parse().expect("KILL_SECONDS is a number"));
    let (mut broker, mut cluster) = (Broker::start(), Cluster::start(3));
    let inputs = INPUTS.map(|(topic, partitions)| ReadCommittedConsumer::of_new_topic(&broker, topic, partitions));
    let mut joined = ReadCommittedConsumer::of_new_topic(&broker, "joined", 3);
    cluster.run(3, None, &["kafka-join", &broker.address]);

    let (mut config, (feeding, stopped)) = (broker.config(), channel());
    let producer = config.set("transactional.id", "feeder").set("transaction.timeout.ms", "600000").create().unwrap();
    let feeder = std::thread::spawn(move || feed(&producer, &stopped));

    let mut await_progress = |cluster: &Cluster| {
        cluster.await_checkpoint();
        let before = joined.messages().len();
        until("further pairs are visible", || joined.messages().len() > before);
    };
    await_progress(&cluster);
    cluster.rescale(1);
    await_progress(&cluster);
    cluster.rescale_and_kill_leader(4);
    await_progress(&cluster);
    cluster.rescale(3);
    let (started, mut rounds) = (Instant::now(), 0);
    while rounds == 0 || started.elapsed().as_secs() < seconds {
        broker.kill_and_restart();
        // In every second round, the task manager dies while the sinks are still behind.
        if rounds % 2 == 1 {
            await_progress(&cluster);
        }
        cluster.kill_task_manager(rounds / 2 % 2);
        await_progress(&cluster);
        cluster.kill_leader();
        await_progress(&cluster);
        rounds += 1;
    }
    drop(feeding);
    let count = feeder.join().unwrap();
    until("all pairs are visible", || joined.messages().len() >= count);
    println!("{count} pairs, {rounds} rounds, {} restarts in {:.0?}", cluster.status()["restarts"], started.elapsed());
    cluster.stop();
    inputs.into_iter().for_each(|mut input| assert_each_once(&input.values()));
    assert_each_once(&joined.values());
    assert_eq!(joined.messages().len(), count);
}
