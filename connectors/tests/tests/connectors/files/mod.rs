//! Parquet, Avro and text files, on disk and in an S3 server.

mod azure;
mod folders;
mod watching;

use std::collections::BTreeMap;
use std::fs;
use std::process::Command;
use std::sync::LazyLock;

use serde::{Deserialize, Serialize};
use tidemill::{Json, MarkedSink, Source, SplitReader, Text, WatermarkStrategy};
use tidemill_contract::{first_splits, take};
use tidemill_files::{AvroFiles, FolderSink, FolderSource, Lines, Location, Parquet};
use tidemill_test_servers::{Folder, Service, output, s3_options, until};

use crate::cluster::Cluster;
use crate::sink_contract::{assert_each_once, staged, survive};
use crate::{assert_fails, embedded, read, sorted, write};

pub(crate) use self::azure::in_azure;

pub(crate) static S3: LazyLock<Service> = LazyLock::new(Service::s3);

const DAY_MS: i64 = 86_400_000;

const SALE: &str = r#"{"type": "record", "name": "Sale", "fields": [
    {"name": "time", "type": "long"}, {"name": "note", "type": ["null", "string"]},
    {"name": "kind", "type": {"type": "enum", "name": "Kind", "symbols": ["Shop", "Web"]}},
    {"name": "sizes", "type": {"type": "array", "items": "int"}}, {"name": "tags", "type": {"type": "map", "values": "boolean"}}]}"#;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Kind {
    Shop,
    Web,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Sale {
    time: i64,
    note: Option<String>,
    kind: Kind,
    sizes: Vec<i32>,
    tags: BTreeMap<String, bool>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct Number {
    number: u64,
}

fn sales() -> Vec<Sale> {
    let first = Sale { time: 0, note: None, kind: Kind::Shop, sizes: vec![], tags: [].into() };
    let second = Sale {
        time: DAY_MS - 1,
        note: Some("ü\n".into()),
        kind: Kind::Web,
        sizes: vec![1, -2],
        tags: [("a".into(), true)].into(),
    };
    vec![first.clone(), second, Sale { time: DAY_MS, ..first }]
}

pub(crate) fn in_s3(prefix: &str) -> Location {
    let options = s3_options(&S3.address).into_iter();
    options.fold(Location::new(format!("s3://lake/{prefix}")), |location, (name, value)| location.option(name, value))
}

pub(crate) fn numbers(location: impl Into<Location>) -> Vec<u64> {
    sorted(read(FolderSource::new(location, Lines::new(Json::new()))).unwrap())
}

#[test]
fn each_record_is_written_once_to_parquet_in_s3() {
    let read = || {
        read(FolderSource::new(in_s3("once"), Parquet::<Number>::new())).unwrap().iter().map(|row| row.number).collect()
    };
    assert_each_once(&survive(&["files", &S3.address], || (), read));
}

#[test]
fn a_folder_is_copied_once_despite_a_failure_and_rescaling() {
    let mut cluster = Cluster::start(1);
    let [from, to] = ["from", "to"].map(|name| cluster.folder.path(name));
    let sink = FolderSink::new(&from, Parquet::new()).folder(|row: &Number, _| (row.number % 12).to_string());
    write(sink, (0..120_000).map(|number| Number { number }).collect()).unwrap();
    cluster.run(3, None, &["files-copy", &from, &to, "slowly"]);
    cluster.await_checkpoint();
    cluster.kill_task_manager(1);
    cluster.await_checkpoint();
    cluster.rescale(1);
    cluster.rescale(4);
    let savepoint = cluster.stop();
    assert!((1..120_000).contains(&numbers(&to).len()));
    cluster.run(2, Some(&savepoint), &["files-copy", &from, &to, "fast"]);
    until("the job finishes", || cluster.status()["status"] == "FINISHED");
    assert!(numbers(&to).into_iter().eq(0..120_000));
}

#[test]
fn reading_the_mark_finishes_a_half_done_file_commit() {
    let folder = Folder::default();
    let mut sink = FolderSink::new(folder.path(""), Lines::new(Text)).folder(|number: &u64, _| number.to_string());
    let obstacle = folder.write("2", "");
    sink.take_over("writer").unwrap();
    sink.write(&[staged(&sink, 1), staged(&sink, 2)].concat(), 5).unwrap_err();
    assert_eq!(numbers(folder.path("")), [1]);
    fs::remove_file(obstacle).unwrap();
    assert_eq!(sink.mark("writer").unwrap(), Some(5));
    assert_eq!(numbers(folder.path("")), [1, 2]);
}

#[test]
fn every_format_round_trips_through_date_partitions() {
    let folder = Folder::default();
    macro_rules! check {
        ($name:literal, $format:expr) => {
            let (env, times) = (embedded(1), WatermarkStrategy::monotonous(|sale: &Sale| sale.time));
            let sink = FolderSink::new(folder.path($name), $format).folder_by_date();
            env.from_collection(sales()).assign_timestamps_and_watermarks(times).sink_with_marks(sink);
            env.execute("write").unwrap();
            assert_eq!(sorted::<Sale>(read(FolderSource::new(folder.path($name), $format)).unwrap()), sales());
            let first_day = FolderSource::<Sale, _>::new(folder.path(concat!($name, "/date=1970-01-01")), $format);
            let mut reader = first_day.reader(first_splits(&first_day).remove(0)).unwrap();
            take(&mut reader, 1).unwrap();
            assert_eq!(take(&mut first_day.reader(reader.split()).unwrap(), 9).unwrap(), sales()[1..2]);
        };
    }
    check!("parquet", Parquet::new().timestamp("time"));
    check!("avro", AvroFiles::with_schema(SALE));
    check!("gzip", Lines::new(Json::new()).extension("jsonl.gz"));
    check!("zstd", Lines::new(Json::new()).extension("jsonl.zst"));
    assert_eq!(output(Command::new("gzip").args(["-cdr", &folder.path("gzip/date=1970-01-01")])).lines().count(), 2);
}

#[test]
fn misconfiguration_errors_state_the_remedy() {
    let folder = Folder::default();
    let parquet = |location: &str| read(FolderSource::new(location, Parquet::<Sale>::new()));
    let text = folder.write("text", "1\n\nthree is no number\n");
    assert_fails(parquet("relative"), &["use an absolute path"]);
    assert_fails(parquet(&folder.path("absent")), &["absent has no files"]);
    assert_fails(parquet(&text), &["/text: Parquet error", "check the format"]);
    assert_fails(read(FolderSource::new(&text, Lines::new(Json::<u8>::new()))), &["/text, line 3", "invalid JSON"]);
    let sink = FolderSink::new(folder.path("out"), Parquet::new());
    assert_fails(write(sink.clone().folder_by_date(), sales()), &["assign event times"]);
    assert_fails(write(sink.folder(|_, _| "../beside".into()), sales()), &["chose \"../beside\""]);
    assert_fails(
        write(FolderSink::new(folder.path("out"), AvroFiles::with_schema(SALE)), vec![1]),
        &["fit the format"],
    );
}
