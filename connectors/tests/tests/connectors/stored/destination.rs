//! The servers and folders to which recorded and restored jobs write.

use std::fs;
use std::path::Path;
use std::time::Duration;

use rdkafka::Message;
use rdkafka::producer::{BaseRecord, Producer};
use tidemill::Json;
use tidemill_files::{AvroFiles, FolderSource, Lines, Parquet};
use tidemill_test_servers::{Folder, Postgres, Service};

use super::input::SCHEMA;
use super::{Number, copy, unique};
use crate::kafka::{BROKER, ReadCommittedConsumer};
use crate::read;
use crate::requests::{bodies, stream};

pub(super) struct Topic {
    name: String,
    tail: ReadCommittedConsumer,
}

impl Topic {
    fn new() -> Box<Self> {
        let name = unique("stored");
        Box::new(Self { tail: ReadCommittedConsumer::of_new_topic(&BROKER, &name, 1), name })
    }

    /// Writes a line for each message: key, tab, value.
    fn save(&mut self, file: &Path) {
        let text = |bytes: Option<&[u8]>| String::from_utf8(bytes.unwrap_or_default().to_vec()).unwrap();
        let lines = self.tail.messages().iter().map(|read| format!("{}\t{}\n", text(read.key()), text(read.payload())));
        fs::write(file, lines.collect::<String>()).unwrap();
    }

    fn load(&self, file: &Path) {
        let producer = BROKER.producer();
        for line in fs::read_to_string(file).unwrap().lines() {
            let (key, value) = line.split_once('\t').unwrap();
            producer.send(BaseRecord::to(&self.name).key(key).payload(value)).unwrap();
        }
        producer.flush(Duration::from_secs(120)).unwrap();
    }
}

pub(super) enum SinkDestination {
    Kafka { numbers: Box<Topic>, marks: Box<Topic> },
    KafkaAtLeastOnce(Box<Topic>),
    Postgres(Postgres),
    Files { format: &'static str, folder: Folder },
    Http(Service),
    Redis(Service),
    Nats(Service),
}

impl SinkDestination {
    pub(super) fn new(kind: &'static str) -> Self {
        match kind {
            "kafka" => Self::Kafka { numbers: Topic::new(), marks: Topic::new() },
            "kafka-at-least-once" => Self::KafkaAtLeastOnce(Topic::new()),
            "postgres" => Self::Postgres(Postgres::start()),
            "http" => Self::Http(Service::nginx()),
            "redis" => Self::Redis(Service::redis()),
            "nats" => {
                let nats = Service::nats();
                stream::<Number>(&nats);
                Self::Nats(nats)
            }
            format => Self::Files { format, folder: Folder::default() },
        }
    }

    /// Returns the job's argument for its sink.
    pub(super) fn words(&self) -> String {
        match self {
            Self::Kafka { numbers, marks } => format!("kafka|{}|{}|{}", BROKER.address, numbers.name, marks.name),
            Self::KafkaAtLeastOnce(numbers) => format!("kafka-at-least-once|{}|{}", BROKER.address, numbers.name),
            Self::Postgres(server) => format!("postgres|{}|{}", server.address, server.certificate),
            Self::Files { format, folder } => format!("{format}|{}", folder.path("")),
            Self::Http(nginx) => format!("http|http://{}", nginx.address),
            Self::Redis(redis) => format!("redis|redis://:mill@{}", redis.address),
            Self::Nats(nats) => format!("nats|{}|{}", nats.address, nats.certificate),
        }
    }

    /// Returns whether snapshots have the sink's output. Other sinks deliver everything before a snapshot.
    pub(super) fn has_marks(&self) -> bool {
        matches!(self, Self::Kafka { .. } | Self::Postgres(_) | Self::Files { .. })
    }

    pub(super) fn numbers(&mut self) -> Vec<i64> {
        let parse = |lines: String| lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        let records: Vec<Number> = match self {
            Self::Kafka { numbers, .. } | Self::KafkaAtLeastOnce(numbers) => numbers.tail.values(),
            Self::Postgres(server) => parse(server.sql("SELECT to_json(numbers) FROM numbers")),
            Self::Files { format, folder } => match *format {
                "parquet" => read(FolderSource::new(folder.path(""), Parquet::new())),
                "avro" => read(FolderSource::new(folder.path(""), AvroFiles::with_schema(SCHEMA))),
                _ => read(FolderSource::new(folder.path(""), Lines::new(Json::new()))),
            }
            .unwrap(),
            Self::Http(nginx) => parse(bodies(nginx)),
            Self::Redis(redis) => parse(redis.redis_cli("HVALS numbers")),
            Self::Nats(nats) => stream(nats),
        };
        records.into_iter().map(|record| record.number).collect()
    }

    /// Prepares an empty destination for a job's first start.
    pub(super) fn create(&self) {
        if let Self::Postgres(server) = self {
            server.sql("CREATE TABLE numbers (number bigint)");
        }
    }

    /// Stores the numbers and the marks of a sink that has marks.
    pub(super) fn save(&mut self, stored: &Path) {
        fs::create_dir_all(stored).unwrap();
        match self {
            Self::Kafka { numbers, marks } => {
                numbers.save(&stored.join("numbers.tsv"));
                marks.save(&stored.join("marks.tsv"));
            }
            Self::Postgres(server) => fs::write(stored.join("tables.sql"), server.dump("public.*")).unwrap(),
            Self::Files { folder, .. } => copy(Path::new(&folder.path("")), stored),
            Self::KafkaAtLeastOnce(_) | Self::Http(_) | Self::Redis(_) | Self::Nats(_) => {}
        }
    }

    pub(super) fn load(&self, stored: &Path) {
        match self {
            Self::Kafka { numbers, marks } => {
                numbers.load(&stored.join("numbers.tsv"));
                marks.load(&stored.join("marks.tsv"));
            }
            Self::Postgres(server) => drop(server.sql(&fs::read_to_string(stored.join("tables.sql")).unwrap())),
            Self::Files { folder, .. } => copy(stored, Path::new(&folder.path(""))),
            Self::KafkaAtLeastOnce(_) | Self::Http(_) | Self::Redis(_) | Self::Nats(_) => {}
        }
    }
}
