//! The program of each page runs as printed, with checkpoints. Only its addresses are replaced.

use serde_json::{Value, json};
use tidemill::Encode;
use tidemill_files::{FolderSource, Parquet};
use tidemill_formats::Registry;
use tidemill_test_servers::{Folder, Process, Service, s3_options, until};

use crate::files::{S3, in_s3};
use crate::kafka::{BROKER, ReadCommittedConsumer};
use crate::postgres::{SERVER, new_table};
use crate::requests::{bodies, stream_at};
use crate::{JOB, read};

/// Runs a page's program until `is_done` holds.
fn run(page: &str, places: &[(&str, &str)], mut is_done: impl FnMut() -> bool) {
    let folder = Folder::default();
    let places: Vec<_> = places.iter().map(|(original, own)| format!("{original} {own}")).collect();
    let mut words =
        vec!["env".to_owned(), format!("MANUAL_PAGE={page}"), format!("MANUAL_PLACES={}", places.join("\n"))];
    words.extend(s3_options(&S3.address).into_iter().map(|(name, value)| format!("{name}={value}")));
    let directory = format!("execution.checkpointing.dir={}", folder.path("checkpoints"));
    let settings = ["execution.checkpointing.interval=1 s", "execution.runtime-mode=streaming", &directory];
    words.extend([JOB].into_iter().chain(settings.into_iter().flat_map(|setting| ["-D", setting])).map(str::to_owned));
    let job = Process::start(&words, &folder.path("log"), "KILL");
    until("the program's output arrives", || {
        assert!(!job.log().contains("Error"), "{}", job.log());
        is_done()
    });
}

#[test]
fn kafka_manual_example_runs() {
    let mut sums = ReadCommittedConsumer::of_new_topic(&BROKER, "sums", 1);
    BROKER.create_topic("orders", 1);
    BROKER.fill("orders", [(0, 1, json!({ "user": 1, "cents": 2 })), (0, 2, json!({ "user": 1, "cents": 3 }))]);
    run("kafka", &[("broker:9092", &BROKER.address)], || sums.values().contains(&json!({ "user": 1, "cents": 5 })));
}

#[test]
fn formats_manual_example_runs() {
    let ((_server, url), mut large) =
        (Service::schema_registry(), ReadCommittedConsumer::of_new_topic(&BROKER, "large-sales", 1));
    let schema = r#"{"type": "record", "name": "Sale", "fields": [{"name": "cents", "type": "long"}]}"#;
    let mut writer = Registry::new(&url).auto_register().avro_writer("large-sales-value", schema).unwrap();
    let sales = vec![json!({ "cents": 1 }), json!({ "cents": 20_000 })];
    let mut expected = Vec::new();
    writer.encode(&sales[1], &mut expected).unwrap();
    BROKER.create_topic("sales", 1);
    crate::write(tidemill_kafka::KafkaSink::new(&BROKER.address, "sales", writer), sales).unwrap();
    let places = [("broker:9092", &*BROKER.address), ("http://registry:8081", &url)];
    run("formats", &places, || !large.messages().is_empty());
    assert_eq!(Vec::from_iter(large.messages().iter().map(rdkafka::Message::payload)), [Some(&*expected)]);
}

#[test]
fn postgres_manual_example_runs() {
    let (_source, folder) =
        (new_table::<Value>(&SERVER, "orders", "id bigint PRIMARY KEY, note text"), Folder::default());
    SERVER.sql("INSERT INTO orders VALUES (1, 'a'), (2, NULL); CREATE TABLE orders_copy (LIKE orders INCLUDING ALL)");
    let address = format!(
        "postgresql://tide@127.0.0.1:{}/postgres?sslmode=verify-full&sslrootcert={}",
        SERVER.port, SERVER.certificate
    );
    let places = [
        ("postgresql://tide@db/shop?sslmode=verify-full", &*address),
        ("/run/secrets/db", &folder.write("password", "mill")),
    ];
    run("postgres", &places, || {
        let copy = SERVER.sql("TABLE orders_copy ORDER BY 1");
        if copy == "1|a\n2|" {
            SERVER.sql("DELETE FROM orders WHERE id = 1");
        }
        copy == "2|"
    });
}

#[test]
fn files_manual_example_runs() {
    S3.request("PUT /lake/clicks-in/a", br#"{"time": 86400000, "page": "home"}"#);
    let places = [("s3://logs/clicks", "s3://lake/clicks-in"), ("s3://lake/clicks", "s3://lake/clicks")];
    let click = json!({ "time": "1970-01-02T00:00:00Z", "page": "home" });
    let day = FolderSource::new(in_s3("clicks/date=1970-01-02"), Parquet::<Value>::new());
    run("files", &places, || read(day.clone()).is_ok_and(|clicks| !clicks.is_empty()));
    assert_eq!(read(day).unwrap(), [click]);
}

#[test]
fn http_manual_example_runs() {
    let nginx = Service::nginx();
    let places = [
        ("https://ingest.example/events", &*format!("http://{}/", nginx.address)),
        ("/run/secrets/token", &nginx.folder.write("token", "mill")),
    ];
    run("http", &places, || bodies(&nginx).lines().count() == 1000);
}

#[test]
fn redis_manual_example_runs() {
    let redis = Service::redis();
    let url = format!("redis://:mill@{}", redis.address);
    run("redis", &[("redis://cache:6379", &url)], || redis.redis_cli("DBSIZE") == "1000");
}

#[test]
fn nats_manual_example_runs() {
    let nats = Service::nats_with_users();
    let login = || tidemill_nats::ConnectOptions::with_user_and_password("tide".into(), "m@ll".into());
    stream_at::<u64>(login(), &nats.address);
    let url = format!("nats://tide:m%40ll@{}", nats.address);
    run("nats", &[("nats://queue:4222", &url)], || stream_at::<u64>(login(), &nats.address).len() == 1000);
}
