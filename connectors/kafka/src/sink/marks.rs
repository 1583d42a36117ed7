//! The topic of marks: compacted, keyed by writer, with each mark as decimal text.

use std::time::{Duration, Instant};

use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, TopicReplication};
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::{KafkaError, RDKafkaErrorCode as Code};
use rdkafka::{Message, Offset, TopicPartitionList};
use tidemill::{UserError, permanent};

use crate::Brokers;
use crate::client::{Observed, Observer, REQUEST_TIME};

/// The partition of all marks, so that adding partitions cannot hide a mark.
pub(super) const PARTITION: i32 = 0;

/// The time limit for reading. With default settings, the broker ends a dead writer's transaction within 70 s.
const READ_TIME: Duration = Duration::from_secs(90);

/// Creates the topic unless it exists.
pub(super) fn create(brokers: &Brokers, client: &impl Observed, topic: &str, replicas: i32) -> Result<(), UserError> {
    if client.find_topic(topic)?.is_some() {
        return Ok(());
    }
    let admin: AdminClient<Observer> = brokers.connect(&[], &[])?;
    // A restart reads the whole topic, and Kafka compacts only closed segments.
    let new = NewTopic::new(topic, 1, TopicReplication::Fixed(replicas))
        .set("cleanup.policy", "compact")
        .set("segment.ms", "600000");
    let options = AdminOptions::new().request_timeout(Some(REQUEST_TIME * 3));
    let error = match futures_executor::block_on(admin.create_topics([&new], &options)).map(|mut all| all.pop()) {
        Ok(Some(Ok(_) | Err((_, Code::TopicAlreadyExists))) | None) => return client.topic(topic).map(drop),
        Ok(Some(Err((_, code)))) => KafkaError::AdminOp(code),
        Err(error) => error,
    };
    Err(format!("create topic {topic:?}: {error}; create it yourself, with one partition and cleanup.policy=compact")
        .into())
}

/// Returns a writer's newest committed mark, or `None` if it has committed nothing.
pub(super) fn read(brokers: &Brokers, topic: &str, writer: &str) -> Result<Option<u64>, UserError> {
    let action = format!("read marks in topic {topic:?}");
    let connect = |isolation| {
        let fixed = [
            ("group.id", "tidemill"),
            ("enable.auto.commit", "false"),
            ("enable.partition.eof", "true"),
            ("auto.offset.reset", "earliest"),
            ("fetch.wait.max.ms", "10"),
            ("isolation.level", isolation),
        ];
        brokers.connect::<BaseConsumer<Observer>>(&[], &fixed)
    };
    let end = |client: &BaseConsumer<Observer>| match client.fetch_watermarks(topic, PARTITION, REQUEST_TIME) {
        Ok((_, end)) => Ok(end),
        Err(error) => Err(client.explain(&action, &error)),
    };
    let client = connect("read_committed")?;
    if client.find_topic(topic)?.is_none() {
        let advice = "name the cluster and the marks topic that the savepoint's job used, or give the sink another uid";
        return Err(format!("{action}: the topic does not exist; {advice}").into());
    }
    // Another writer's open transaction hides all later marks, even committed marks. Wait until it has ended.
    let (started, high_watermark) = (Instant::now(), end(&connect("read_uncommitted")?)?);
    while end(&client)? < high_watermark {
        if started.elapsed() > READ_TIME {
            return Err(format!("{action}: a transaction there stays open; find it with kafka-transactions.sh").into());
        }
        std::thread::sleep(Duration::from_millis(50));
    }
    let mut list = TopicPartitionList::new();
    list.add_partition_offset(topic, PARTITION, Offset::Beginning)?;
    client.assign(&list).map_err(|error| client.explain(&action, &error))?;
    let (started, mut mark, mut problem) = (Instant::now(), None, KafkaError::NoMessageReceived);
    while started.elapsed() < READ_TIME {
        match client.poll(Duration::from_millis(100)) {
            Some(Ok(message)) if message.key() == Some(writer.as_bytes()) => {
                let (number, offset) =
                    (message.payload_view::<str>().and_then(|text| text.ok()?.parse().ok()), message.offset());
                let foreign =
                    || permanent(format!("{action}: offset {offset} holds no mark; let only sinks write there"));
                mark = Some(number.ok_or_else(foreign)?);
            }
            Some(Err(KafkaError::PartitionEOF(_))) | None => {
                // A replica that lags reports its end too early.
                let position = client.position()?.find_partition(topic, PARTITION).and_then(|at| at.offset().to_raw());
                if position.unwrap_or(0).max(0) >= high_watermark {
                    return Ok(mark);
                }
            }
            Some(Err(error)) => problem = error,
            Some(Ok(_)) => {}
        }
    }
    Err(client.explain(&action, &problem))
}
