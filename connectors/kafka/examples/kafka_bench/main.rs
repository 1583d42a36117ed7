//! Measures the connector beside plain rdkafka: records per CPU-second, and the delay until a record is visible.
//!
//! Each contender is a child process that reads 100-byte records, keys them and writes them back.
//! With the argument `json`, the contenders filter and convert orders instead.

mod json;

use std::process::Command;
use std::time::{Duration, Instant};

use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::{ClientConfig, Message, Offset, TopicPartitionList};
use rustix::time::{ClockId, clock_gettime};
use tidemill::{
    Collector, Data, DataStream, Encode, Environment, KeyedContext, KeyedProcessFunction, Pipe, Raw, UserError,
};
use tidemill_kafka::{KafkaSink, KafkaSource};
use tidemill_test_broker::Broker;
use tidemill_test_servers::{Folder, Process, output};

const RECORDS: i32 = 3_000_000;
const PARTITIONS: i32 = 4;
const REPETITIONS: usize = 3;
const TIME: Duration = Duration::from_secs(120);

/// The topic of the throughput runs. Contenders end after its records.
const FULL: &str = "full";

/// Each contender's name and checkpoint interval.
const CONTENDERS: [(&str, &str); 5] = [
    ("rdkafka", "-"),
    ("at-least-once", "1 s"),
    ("exactly-once", "1 s"),
    ("exactly-once", "10 s"),
    ("exactly-once-unshuffled", "1 s"),
];

fn key(value: &[u8]) -> &[u8] {
    &value[96..]
}

/// Makes clients with the connector's options, but without transactions.
fn plain_clients(brokers: &str, from: &str) -> Result<(BaseConsumer, BaseProducer), UserError> {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", brokers).set("partitioner", "murmur2_random").set("enable.idempotence", "true");
    let producer: BaseProducer = config.set("delivery.report.only.error", "true").create()?;
    config.set("group.id", "plain").set("enable.auto.commit", "false").set("enable.auto.offset.store", "false");
    let consumer: BaseConsumer = config.set("fetch.queue.backoff.ms", "5").set("check.crcs", "true").create()?;
    let mut list = TopicPartitionList::new();
    (0..PARTITIONS).try_for_each(|partition| list.add_partition_offset(from, partition, Offset::Beginning))?;
    consumer.assign(&list)?;
    Ok((consumer, producer))
}

fn send(producer: &BaseProducer, to: &str, key: &[u8], value: &[u8]) {
    while producer.send(BaseRecord::to(to).key(key).payload(value)).is_err() {
        std::thread::sleep(Duration::from_millis(2));
    }
}

fn plain(brokers: &str, from: &str, to: &str) -> Result<(), UserError> {
    let (consumer, producer) = plain_clients(brokers, from)?;
    for message in consumer.iter().take(RECORDS.try_into()?) {
        let message = message?;
        let value = message.payload().unwrap_or_default();
        send(&producer, to, key(value), value);
    }
    Ok(producer.flush(TIME)?)
}

#[derive(Clone)]
struct PassThrough;

impl KeyedProcessFunction<u32, Vec<u8>> for PassThrough {
    type Out = Vec<u8>;

    fn process(
        &mut self,
        value: Vec<u8>,
        _: &mut KeyedContext<'_, u32>,
        out: &mut Collector<Vec<u8>>,
    ) -> Result<(), UserError> {
        out.emit(value);
        Ok(())
    }
}

fn write<T: Data>(records: DataStream<impl Pipe<Out = T>>, name: &str, sink: KafkaSink<T, impl Encode<T>>) {
    if name == "at-least-once" { records.sink_to(sink.at_least_once()) } else { records.sink_with_marks(sink) }
        .uid("sink");
}

fn environment(interval: &str, folder: &Folder) -> Result<Environment, UserError> {
    let settings = [
        "execution.runtime-mode=streaming",
        &format!("execution.checkpointing.interval={interval}"),
        &format!("execution.checkpointing.dir={}", folder.path("checkpoints")),
    ];
    Ok(Environment::with_arguments(settings.into_iter().flat_map(|setting| ["-D", setting]).chain(["-p", "1"]))?)
}

fn job(name: &str, interval: &str, brokers: &str, from: &str, to: &str) -> Result<(), UserError> {
    let folder = Folder::default();
    let env = environment(interval, &folder)?;
    let source = KafkaSource::new(brokers, [from]);
    let records = env.from_source(if from == FULL { source.bounded() } else { source }.values(Raw)).uid("source");
    let sink = KafkaSink::new(brokers, to, Raw).key_bytes(|value: &Vec<u8>| Some(key(value)));
    if name.ends_with("unshuffled") {
        write(records, name, sink);
    } else {
        let keyed = records.key_by(|value| key(value).first_chunk().map_or(0, |key| u32::from_le_bytes(*key)));
        write(keyed.process(PassThrough).uid("keyed"), name, sink);
    }
    env.execute(name)?;
    Ok(())
}

/// Runs the contenders in turn on the full topic. `check` receives each run's output topic.
fn throughput(
    (broker, own): (&Broker, &str),
    contenders: &[(&str, &str)],
    from: &str,
    check: impl Fn(&str) -> Result<(), UserError>,
) -> Result<(), UserError> {
    let mut rates = vec![Vec::new(); contenders.len()];
    for repetition in 0..REPETITIONS {
        for (index, (name, interval)) in contenders.iter().copied().enumerate() {
            let to = format!("copy-{repetition}-{index}");
            broker.create_topic(&to, PARTITIONS);
            let seconds: f64 = output(Command::new(own).args([name, interval, &broker.address, from, &to])).parse()?;
            rates[index].push(f64::from(RECORDS) / seconds);
            check(&to).map_err(|error| format!("{name}: {error}"))?;
            futures_executor::block_on(broker.admin().delete_topics(&[&to], &Default::default()))?;
        }
    }
    rates.iter_mut().for_each(|rates| rates.sort_by(f64::total_cmp));
    for ((name, interval), own) in contenders.iter().zip(&rates) {
        let share = 100.0 * own[REPETITIONS / 2] / rates[0][REPETITIONS / 2];
        println!("{name:24} {interval:5} {own:.0?} records per CPU-second; median {share:.0} % of rdkafka");
    }
    Ok(())
}

fn is_complete(broker: &Broker, topic: &str) -> Result<(), UserError> {
    let client: BaseConsumer = broker.config().set("isolation.level", "read_uncommitted").create()?;
    let ends = (0..PARTITIONS).map(|partition| client.fetch_watermarks(topic, partition, TIME).map(|range| range.1));
    if ends.sum::<Result<i64, _>>()? < RECORDS.into() { Err("records are missing".into()) } else { Ok(()) }
}

/// Sends 1,000 records per second for 30 s, each with its time of sending. Returns the sorted delays.
fn delays(broker: &Broker, own: &str, index: usize) -> Result<Vec<Duration>, UserError> {
    const COUNT: u32 = 30_000;
    let ((name, interval), from, to) = (CONTENDERS[index], format!("in-{index}"), format!("out-{index}"));
    broker.create_topic(&from, PARTITIONS);
    broker.create_topic(&to, PARTITIONS);
    let _contender = Process::start(&[own, name, interval, &broker.address, &from, &to], "/dev/null", "KILL");
    let (producer, consumer) = (broker.producer(), broker.consumer(&to, PARTITIONS));
    broker.fill(&from, [(0, 0, "0".repeat(100))]);
    consumer.poll(TIME).ok_or("the contender does not start")??;
    let started = Instant::now();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            for number in 0..COUNT {
                std::thread::sleep((Duration::from_millis(1) * number).saturating_sub(started.elapsed()));
                let value = format!("{:0100}", started.elapsed().as_micros());
                producer.send(BaseRecord::<(), _>::to(&from).payload(&value)).expect("room in the queue");
            }
        });
        let mut delays = Vec::new();
        for _ in 0..COUNT {
            let message = consumer.poll(TIME).ok_or("a record is missing")??;
            let sent = str::from_utf8(message.payload().unwrap_or_default())?.parse()?;
            delays.push(started.elapsed() - Duration::from_micros(sent));
        }
        delays.sort();
        Ok(delays)
    })
}

fn main() -> Result<(), UserError> {
    let arguments: Vec<String> = std::env::args().collect();
    if let [_, name, interval, brokers, from, to] = &arguments[..] {
        match (name.as_str(), from.as_str()) {
            ("rdkafka", json::ORDERS) => json::plain(brokers, to),
            (_, json::ORDERS) => json::job(name, interval, brokers, to),
            ("rdkafka", _) => plain(brokers, from, to),
            _ => job(name, interval, brokers, from, to),
        }?;
        println!("{}", Duration::try_from(clock_gettime(ClockId::ProcessCPUTime))?.as_secs_f64());
        return Ok(());
    }
    let broker = Broker::start();
    if arguments.last().is_some_and(|last| last == "json") {
        let digest = json::fill(&broker)?;
        let check = |topic: &str| json::check(&broker, topic, digest);
        return throughput((&broker, &arguments[0]), &CONTENDERS[..3], json::ORDERS, check);
    }
    broker.create_topic(FULL, PARTITIONS);
    broker.fill(FULL, (0..RECORDS).map(|number| (number % PARTITIONS, 0, format!("{number:0100}"))));
    throughput((&broker, &arguments[0]), &CONTENDERS, FULL, |topic| is_complete(&broker, topic))?;
    for (index, (name, interval)) in CONTENDERS.iter().enumerate().take(4) {
        let delays = delays(&broker, &arguments[0], index)?;
        let [median, high] = [50, 99].map(|percent| delays[delays.len() * percent / 100].as_millis());
        println!("{name:24} {interval:5} delay: median {median} ms, 99th percentile {high} ms");
    }
    Ok(())
}
