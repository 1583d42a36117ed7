//! A Kafka broker, with plain clients that fill and read its topics.

use std::fs;
use std::process::Command;
use std::time::Duration;

use futures_executor::block_on;
use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, TopicReplication};
use rdkafka::client::DefaultClientContext;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::{ClientConfig, Offset, TopicPartitionList};

use crate::process::{Folder, Process, free_port, installed, output, until};

const TIME: Duration = Duration::from_secs(120);

pub struct Broker {
    pub address: String,
    /// The listener with TLS and SASL/PLAIN, for the user `tide` with the password `mill`.
    pub secure_address: String,
    pub certificate: String,
    /// `None` only during a restart.
    process: Option<Process>,
    folder: Folder,
}

fn java(arguments: &[&str]) -> Vec<String> {
    let libraries = format!("{}/*", installed("kafka").display());
    // These options make the start cheap.
    let java =
        ["java", "-Xmx512m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-XX:-UsePerfData", "-cp", &libraries];
    java.iter()
        .chain(&["-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"])
        .chain(arguments)
        .map(|word| (*word).into())
        .collect()
}

impl Broker {
    pub fn start() -> Self {
        let folder = Folder::default();
        let [address, secure_address, controller] = [(); 3].map(|()| format!("127.0.0.1:{}", free_port()));
        let certificate = folder.certify();
        let keys = [folder.path("key.pem"), certificate.clone()].map(|path| fs::read(path).unwrap());
        let (keys, data) = (folder.write("keys.pem", keys.concat()), folder.path("data"));
        let settings = format!(
            "process.roles=broker,controller
             node.id=1
             listeners=PLAINTEXT://{address},SASL_SSL://{secure_address},CONTROLLER://{controller}
             controller.listener.names=CONTROLLER
             listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SASL_SSL:SASL_SSL,CONTROLLER:PLAINTEXT
             controller.quorum.bootstrap.servers={controller}
             ssl.keystore.type=PEM
             ssl.keystore.location={keys}
             sasl.enabled.mechanisms=PLAIN
             listener.name.sasl_ssl.plain.sasl.jaas.config=\
                 org.apache.kafka.common.security.plain.PlainLoginModule required user_tide=\"mill\";
             log.dirs={data}
             log.retention.ms=-1
             log.cleaner.dedupe.buffer.size=4194304
             offsets.topic.num.partitions=1
             offsets.topic.replication.factor=1
             transaction.state.log.num.partitions=1
             transaction.state.log.replication.factor=1
             transaction.state.log.min.isr=1
             transaction.abort.timed.out.transaction.cleanup.interval.ms=200"
        );
        let settings = folder.write("server.properties", settings);
        let format = java(&["kafka.tools.StorageTool", "format", "--standalone", "-t", "tidemill", "-c", &settings]);
        output(Command::new(&format[0]).args(&format[1..]));
        let mut broker = Self { address, secure_address, certificate, process: None, folder };
        broker.kill_and_restart();
        broker
    }

    pub fn kill_and_restart(&mut self) {
        self.process = None;
        let words = java(&["kafka.Kafka", &self.folder.path("server.properties")]);
        self.process = Some(Process::start(&words, &self.folder.path("log"), "KILL"));
        let client = self.producer();
        until("the broker answers", || client.client().fetch_metadata(None, Duration::from_secs(1)).is_ok());
    }

    pub fn config(&self) -> ClientConfig {
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", &self.address).set("reconnect.backoff.max.ms", "500");
        config
    }

    pub fn admin(&self) -> AdminClient<DefaultClientContext> {
        self.config().create().unwrap()
    }

    pub fn create_topic(&self, topic: &str, partitions: i32) {
        let (new, admin) = (NewTopic::new(topic, partitions, TopicReplication::Fixed(1)), self.admin());
        block_on(admin.create_topics([&new], &AdminOptions::new())).unwrap().remove(0).unwrap();
        self.await_partitions(topic, partitions);
    }

    pub fn await_partitions(&self, topic: &str, partitions: i32) {
        until("the partitions have leaders", || {
            let client: BaseConsumer = self.config().create().unwrap();
            (0..partitions).all(|partition| client.fetch_watermarks(topic, partition, Duration::from_secs(2)).is_ok())
        });
    }

    pub fn producer(&self) -> BaseProducer {
        let mut config = self.config();
        config.set("enable.idempotence", "true").set("delivery.report.only.error", "true").create().unwrap()
    }

    /// Writes values with their partition and time, and waits for their delivery.
    pub fn fill(&self, topic: &str, messages: impl IntoIterator<Item = (i32, i64, impl ToString)>) {
        let producer = self.producer();
        for (partition, time, value) in messages {
            let value = value.to_string();
            let record = || BaseRecord::<(), _>::to(topic).partition(partition).timestamp(time).payload(&value);
            until("the producer has room", || producer.send(record()).is_ok());
        }
        producer.flush(TIME).unwrap();
    }

    /// Returns a consumer of a topic's committed messages, from the beginning.
    pub fn consumer(&self, topic: &str, partitions: i32) -> BaseConsumer {
        let mut config = self.config();
        config.set("group.id", "reader").set("enable.auto.commit", "false").set("fetch.queue.backoff.ms", "5");
        let (consumer, mut list) = (config.create::<BaseConsumer>().unwrap(), TopicPartitionList::new());
        (0..partitions).for_each(|partition| list.add_partition_offset(topic, partition, Offset::Beginning).unwrap());
        consumer.assign(&list).unwrap();
        consumer
    }
}
