//! The servers from which recorded and restored jobs read their numbers.

use std::collections::BTreeMap;
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, Once};

use tidemill::{Json, MarkedSink};
use tidemill_files::{AvroFiles, FolderSink, Lines, Parquet};
use tidemill_test_broker::Broker;
use tidemill_test_servers::Postgres;

use super::{ALL, EMITTED, Number, files};
use crate::files::S3;
use crate::kafka::BROKER;
use crate::write;

pub(super) const SCHEMA: &str =
    r#"{"type": "record", "name": "Number", "fields": [{"name": "number", "type": "long"}]}"#;

/// The release that knows no server's identity, and so has no packed servers.
const WITHOUT_IDENTITIES: &str = "4fdad5b";

/// That release's positions in PostgreSQL's log lie below this one, and above a new server's.
const RECORDED_LSN_END: &str = "0/5000000";

const TOPIC: &str = "stored";

/// The packed servers, in a release's folder and in a case's folder.
pub(super) const KAFKA_ARCHIVE: &str = "kafka.tar.xz";
const POSTGRES_ARCHIVE: &str = "postgres.tar.xz";

pub(super) struct Input {
    /// The job's argument for its source.
    pub(super) words: String,
    server: Option<Postgres>,
}

impl Input {
    /// Prepares the input of a job that is recorded into `stored`.
    pub(super) fn for_recording(kind: &str, broker: &Broker, stored: &Path) -> Self {
        let folder = stored.join("input").display().to_string();
        match kind {
            "kafka" => return Self::kafka(&broker.address),
            "parquet" => write_files(FolderSink::new(folder, Parquet::new()).folder(subfolder)),
            "avro" => write_files(FolderSink::new(folder, AvroFiles::with_schema(SCHEMA)).folder(subfolder)),
            "lines" => write_files(FolderSink::new(folder, Lines::new(Json::new())).folder(subfolder)),
            // A data folder fits one major version, and the system's differs between machines.
            _ => return Self::filled_postgres(kind, Postgres::start_18(), |_| ()),
        }
        fs::remove_dir_all(stored.join("input/_tidemill")).unwrap();
        Self::s3(kind, stored)
    }

    /// Stores the recorded job's own server, if it has one.
    pub(super) fn save(self, stored: &Path) {
        if let Some(server) = self.server {
            server.pack(&stored.join(POSTGRES_ARCHIVE));
        }
    }

    /// Prepares an input that has the recorded job's position.
    pub(super) fn for_restore(kind: &str, stored: &Path) -> Self {
        let release = stored.parent().unwrap();
        match kind {
            "kafka" => Self::kafka(&broker_address(release)),
            "parquet" | "avro" | "lines" => Self::s3(kind, stored),
            _ if release.ends_with(WITHOUT_IDENTITIES) => {
                Self::filled_postgres(kind, Postgres::start(), |server| advance_log(server, RECORDED_LSN_END))
            }
            _ => Self::postgres(kind, Postgres::unpack_18(&stored.join(POSTGRES_ARCHIVE))),
        }
    }

    fn kafka(address: &str) -> Self {
        Self { words: format!("kafka|{address}|{TOPIC}"), server: None }
    }

    /// Uploads the files. Snapshots have the bucket's name, so it derives from the release's folder.
    fn s3(kind: &str, stored: &Path) -> Self {
        let bucket = format!("{kind}-{}", stored.parent().unwrap().file_name().unwrap().display());
        S3.request(&format!("PUT /{bucket}"), &[]);
        for file in files(&stored.join("input")) {
            S3.request(&format!("PUT /{bucket}/input/{file}"), &fs::read(stored.join("input").join(file)).unwrap());
        }
        Self { words: format!("{kind}|{}|s3://{bucket}/input", S3.address), server: None }
    }

    fn postgres(kind: &str, server: Postgres) -> Self {
        Self { words: format!("{kind}|{}|{}", server.address, server.certificate), server: Some(server) }
    }

    /// Fills a table for the copy, or a slot for the stream. `pass_position` runs after the emitted numbers.
    fn filled_postgres(kind: &str, server: Postgres, pass_position: impl FnOnce(&Postgres)) -> Self {
        let insert = |Range { start, end }: Range<i64>| {
            server.sql(&format!("INSERT INTO input SELECT generate_series({start}, {end} - 1)"));
        };
        let (existing, emitted) = if kind == "postgres-copy" { (ALL, ALL) } else { (0, EMITTED) };
        server.sql(
            "CREATE TABLE input (number bigint PRIMARY KEY); ALTER TABLE input REPLICA IDENTITY FULL;
             CREATE PUBLICATION input FOR TABLE input",
        );
        insert(0..existing);
        server.sql("SELECT pg_create_logical_replication_slot('input', 'pgoutput')");
        insert(existing..emitted);
        pass_position(&server);
        insert(emitted..ALL);
        Self::postgres(kind, server)
    }
}

/// Fills the input topic. One of its two partitions stays empty, so the numbers are read in order.
pub(super) fn fill_topic(broker: &Broker) {
    broker.create_topic(TOPIC, 2);
    broker.fill(TOPIC, (0..ALL).map(|number| (1, 1, number)));
}

/// Returns the address of a broker with the release's input topic. All cases share it.
fn broker_address(release: &Path) -> String {
    static FILLED: Once = Once::new();
    static UNPACKED: Mutex<BTreeMap<PathBuf, Broker>> = Mutex::new(BTreeMap::new());
    if release.ends_with(WITHOUT_IDENTITIES) {
        FILLED.call_once(|| fill_topic(&BROKER));
        return BROKER.address.clone();
    }
    let mut unpacked = UNPACKED.lock().unwrap();
    let broker = unpacked.entry(release.to_owned()).or_insert_with(|| Broker::unpack(&release.join(KAFKA_ARCHIVE)));
    broker.await_partitions(TOPIC, 2);
    broker.address.clone()
}

/// Names one of four folders, so a job stops in the middle of a file, and before another.
fn subfolder(record: &Number, _time: i64) -> String {
    (record.number / 8).to_string()
}

fn write_files(sink: impl MarkedSink<Number>) {
    write(sink, (0..ALL).map(|number| Number { number }).collect()).unwrap();
}

fn advance_log(server: &Postgres, lsn: &str) {
    while server.sql(&format!("SELECT pg_current_wal_lsn() < '{lsn}'")) == "t" {
        server.sql("SELECT pg_logical_emit_message(false, 'filler', ''), pg_switch_wal()");
    }
}
