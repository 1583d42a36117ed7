//! The servers from which recorded and restored jobs read their numbers.

use std::fs;
use std::ops::Range;
use std::path::Path;
use std::sync::Once;

use tidemill::{Json, MarkedSink};
use tidemill_files::{AvroFiles, FolderSink, Lines, Parquet};
use tidemill_test_servers::Postgres;

use super::{ALL, EMITTED, Number, files, unique};
use crate::files::S3;
use crate::kafka::BROKER;
use crate::write;

pub(super) const SCHEMA: &str =
    r#"{"type": "record", "name": "Number", "fields": [{"name": "number", "type": "long"}]}"#;

/// A recorded position in PostgreSQL's log lies between these two. A new server begins below both.
const RECORDED_LSN: Range<&str> = "0/3000000".."0/5000000";

pub(super) struct Input {
    /// The job's argument for its source.
    pub(super) words: String,
    _server: Option<Postgres>,
}

impl Input {
    /// Prepares the input of a job that is recorded into `stored`.
    pub(super) fn for_recording(kind: &str, stored: &Path) -> Self {
        let folder = stored.join("input").display().to_string();
        match kind {
            "kafka" => return Self::kafka(),
            "parquet" => write_files(FolderSink::new(folder, Parquet::new()).folder(subfolder)),
            "avro" => write_files(FolderSink::new(folder, AvroFiles::with_schema(SCHEMA)).folder(subfolder)),
            "lines" => write_files(FolderSink::new(folder, Lines::new(Json::new())).folder(subfolder)),
            _ => {
                let server = Postgres::start();
                advance_log(&server, RECORDED_LSN.start);
                return Self::postgres(kind, server, |_| ());
            }
        }
        fs::remove_dir_all(stored.join("input/_tidemill")).unwrap();
        Self::s3(kind, stored)
    }

    /// Prepares an input that has the recorded job's position.
    pub(super) fn for_restore(kind: &str, stored: &Path) -> Self {
        match kind {
            "kafka" => Self::kafka(),
            "parquet" | "avro" | "lines" => Self::s3(kind, stored),
            _ => Self::postgres(kind, Postgres::start(), |server| advance_log(server, RECORDED_LSN.end)),
        }
    }

    /// Fills a topic. One of its two partitions stays empty, so the numbers are read in order.
    fn kafka() -> Self {
        static FILLED: Once = Once::new();
        FILLED.call_once(|| {
            BROKER.create_topic("stored", 2);
            BROKER.fill("stored", (0..ALL).map(|number| (1, 1, number)));
        });
        Self { words: format!("kafka|{}|stored", BROKER.address), _server: None }
    }

    /// Uploads the files into a new bucket. Snapshots have their paths, but not the bucket.
    fn s3(kind: &str, stored: &Path) -> Self {
        let bucket = unique("stored");
        S3.request(&format!("PUT /{bucket}"), &[]);
        for file in files(&stored.join("input")) {
            S3.request(&format!("PUT /{bucket}/input/{file}"), &fs::read(stored.join("input").join(file)).unwrap());
        }
        Self { words: format!("{kind}|{}|s3://{bucket}/input", S3.address), _server: None }
    }

    /// Fills a table for the copy, or a slot for the stream. `pass_position` runs after the emitted numbers.
    fn postgres(kind: &str, server: Postgres, pass_position: impl FnOnce(&Postgres)) -> Self {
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
        Self { words: format!("{kind}|{}|{}", server.address, server.certificate), _server: Some(server) }
    }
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
