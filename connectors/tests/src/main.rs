//! The jobs that the tests run in other processes. The first argument chooses the job.

mod manual;
mod stored;
mod trap;

use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tidemill::{
    BatchOptions, DataSink, DataStream, Environment, Json, Pipe, Text, UserError, WatermarkStrategy, Windows,
};
use tidemill_files::{FolderSink, FolderSource, Lines, Location, Parquet};
use tidemill_http::HttpSink;
use tidemill_kafka::{Brokers, KafkaSink, KafkaSource};
use tidemill_nats::{ConnectOptions, NatsSink};
use tidemill_postgres::{Database, PostgresSink, PostgresSource};
use tidemill_redis::RedisSink;
use tidemill_test_servers::s3_options;

#[derive(Clone, Serialize, Deserialize)]
struct Number {
    number: u64,
}

#[derive(Clone, Serialize, Deserialize)]
struct Account {
    id: String,
    value: i32,
}

/// Returns ascending numbers without end, distributed by their last digit.
fn numbers(env: &Environment) -> DataStream<impl Pipe<Out = u64> + use<>> {
    let numbers = env.generate_sequence(0..1 << 40, Some(1000)).uid("numbers").set_parallelism(1);
    numbers.key_by(|number| number % 10).reduce(|last, newest| *last = newest).uid("by-digit")
}

fn topics(env: &Environment, brokers: &str, names: &str, uid: &str) -> DataStream<impl Pipe<Out = u64> + use<>> {
    let source = KafkaSource::new(brokers, names.split(',')).group_id(names);
    let source = source.partition_discovery_interval(Duration::from_millis(500)).values(Json::new());
    env.from_source_with_watermarks(source, WatermarkStrategy::source_times(Duration::ZERO)).uid(uid)
}

fn by_digit(brokers: impl Into<Brokers>, topic: &str) -> KafkaSink<u64, Text> {
    KafkaSink::new(brokers, topic, Text).key(Text, |number| number % 10)
}

fn in_s3(address: &str, url: &str) -> Location {
    s3_options(address).into_iter().fold(Location::new(url), |location, (name, value)| location.option(name, value))
}

fn nats_login(certificate: &str) -> impl Fn() -> Result<ConnectOptions, UserError> + use<> {
    let certificate = PathBuf::from(certificate);
    move || Ok(ConnectOptions::with_token("mill".into()).add_root_certificates(certificate.clone()))
}

/// Builds a job whose sink stops at a chosen step.
fn trapped_job(env: &Environment, name: &str, arguments: &[&str]) -> Result<DataSink, UserError> {
    Ok(match (name, arguments) {
        ("kafka-trapped", &[brokers, to, folder]) => {
            numbers(env).sink_with_marks(trap::CrashingSink { sink: by_digit(brokers, to), folder: folder.into() })
        }
        ("kafka-slow-trapped", &[brokers, to, folder]) => {
            // The short queue keeps transactions open for much of the time.
            let brokers = Brokers::new(brokers).option("queue.buffering.max.messages", "20");
            let sink = by_digit(brokers.option("transaction.timeout.ms", "600000"), to);
            let sink = sink.marks_topic(format!("{to}-marks"));
            numbers(env).sink_with_marks(trap::CrashingSink { sink, folder: folder.into() })
        }
        ("kafka-copy-trapped", &[brokers, from, to, folder]) => {
            let sink = trap::CrashingSink { sink: by_digit(brokers, to), folder: folder.into() };
            topics(env, brokers, from, "source").sink_with_marks(sink)
        }
        ("postgres-trapped", &[address, table, folder]) => {
            let sink = PostgresSink::new(address, table).upsert();
            numbers(env)
                .map(|number| Number { number })
                .uid("rows")
                .sink_with_marks(trap::CrashingSink { sink, folder: folder.into() })
        }
        _ => return Err(format!("unknown job {:?}", env.args()).into()),
    })
}

fn main() -> Result<(), UserError> {
    if let Ok(page) = std::env::var("MANUAL_PAGE") {
        return Ok(manual::run(&page)?);
    }
    let env = Environment::from_args()?;
    let rows = || numbers(&env).map(|number| Number { number }).uid("rows");
    let sink = match env.args().iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["kafka", brokers, to] => numbers(&env).sink_with_marks(by_digit(brokers, to)),
        [name, ref arguments @ ..] if name.ends_with("-trapped") => trapped_job(&env, name, arguments)?,
        ["kafka-copy-at-least-once", brokers, from, to] => {
            topics(&env, brokers, from, "source").sink_to(by_digit(brokers, to).at_least_once())
        }
        ["kafka-marks", brokers, to, marks] => numbers(&env).sink_with_marks(by_digit(brokers, to).marks_topic(marks)),
        ["kafka-at-least-once", brokers, to] => numbers(&env).sink_to(by_digit(brokers, to).at_least_once()),
        ["kafka-readers", brokers, from, to] => {
            let reader = |number| (number, format!("{} {:?}", std::process::id(), std::thread::current().id()));
            let read = topics(&env, brokers, from, "source").map(reader).uid("reader");
            read.sink_with_marks(KafkaSink::new(brokers, to, Json::new()))
        }
        ["kafka-backlog", brokers, from] => {
            let source = KafkaSource::new(brokers, [from]).bounded().values::<String, _>(Text);
            let mut is_first = true;
            env.from_source(source).for_each(move |_| {
                if std::mem::take(&mut is_first) {
                    std::thread::park_timeout(Duration::from_secs(5));
                }
            });
            env.execute("backlog")?;
            return Ok(std::io::Write::write_all(&mut std::io::stdout(), &std::fs::read("/proc/self/status")?)?);
        }
        ["kafka-windows", brokers, from, to] => {
            let windows = Windows::tumbling(Duration::from_secs(1));
            let counts = topics(&env, brokers, from, "source").key_by(|_| 0_u8).window(windows).count();
            counts.map(|(_, count)| count).sink_to(KafkaSink::new(brokers, to, Text).at_least_once())
        }
        ["kafka-join", brokers] => {
            let side = |name| topics(&env, brokers, name, name).key_by(|number| *number);
            let joined = side("left").interval_join(side("right"), 0, 0).process(|left, _| *left).uid("join");
            joined.sink_with_marks(by_digit(brokers, "joined"))
        }
        ["postgres", address, certificate] => {
            rows().sink_with_marks(PostgresSink::new(Database::new(address).root_certificate(certificate), "numbers"))
        }
        ["postgres-capture", address, certificate] => {
            let database = Database::new(address).root_certificate(certificate);
            let source =
                PostgresSource::<Account>::new(database.clone(), "accounts", "accounts").snapshot_chunk_rows(20);
            let changes = env.from_source(source).uid("source").map(|change| serde_json::json!({ "change": change }));
            changes.uid("rows").sink_with_marks(PostgresSink::new(database, "changes"))
        }
        ["postgres-mirror", address] => {
            let changes =
                env.from_source(PostgresSource::<Account>::new(address, "accounts", "accounts")).uid("source");
            changes.sink_with_marks(PostgresSink::new(address, "mirror").changes())
        }
        ["files", s3] => {
            let sink = FolderSink::new(in_s3(s3, "s3://lake/once"), Parquet::new());
            rows().sink_with_marks(sink.rolling(usize::MAX, Duration::from_secs(4)))
        }
        ["files-copy", from, to, pace] => {
            let pause = Duration::from_millis(if pace == "slowly" { 10 } else { 0 });
            let rows = env.from_source(FolderSource::new(from, Parquet::new())).uid("source");
            let numbers = rows.map(move |Number { number }| {
                if !pause.is_zero() {
                    std::thread::park_timeout(pause);
                }
                number
            });
            numbers.uid("numbers").sink_with_marks(FolderSink::new(to, Lines::new(Text)))
        }
        ["http", url] => {
            let sink = HttpSink::new(url, Text)
                .header("Authorization", "mill")
                .ordered_by(|number: &u64| (number % 10).to_string());
            numbers(&env).sink_in_batches(sink, BatchOptions::default())
        }
        ["redis", url] => {
            let sink = RedisSink::new(url, |_| "numbers".to_owned(), Text).field(u64::to_string);
            numbers(&env).sink_in_batches(sink, BatchOptions::default())
        }
        ["nats", address, certificate] => {
            let login = nats_login(certificate);
            let sink = NatsSink::new(address, |number: &u64| format!("numbers.{}", number % 10), Text);
            numbers(&env).sink_in_batches(sink.message_id(u64::to_string).connect_with(login), BatchOptions::default())
        }
        ["stored", recording, source, sink] => {
            let [source, sink] = [source, sink].map(|words| words.split('|').collect::<Vec<_>>());
            stored::job(&env, (!recording.is_empty()).then(|| Path::new(recording)), &source, &sink)?
        }
        _ => return Err(format!("unknown job {:?}", env.args()).into()),
    };
    sink.uid("sink");
    env.execute("job")?;
    Ok(())
}
