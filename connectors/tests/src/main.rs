//! The jobs that the tests run in other processes. The first argument chooses the job.

use std::time::Duration;

use tidemill::{DataStream, Environment, Json, Pipe, Text, UserError, WatermarkStrategy, Windows};
use tidemill_kafka::{Brokers, KafkaSink, KafkaSource};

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

fn main() -> Result<(), UserError> {
    let env = Environment::from_args()?;
    let sink = match env.args().iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["kafka", brokers, to] => numbers(&env).sink_with_marks(by_digit(brokers, to)),
        ["kafka-at-least-once", brokers, to] => numbers(&env).sink_to(by_digit(brokers, to).at_least_once()),
        ["kafka-readers", brokers, from, to] => {
            let reader = |number| (number, format!("{} {:?}", std::process::id(), std::thread::current().id()));
            let read = topics(&env, brokers, from, "source").map(reader).uid("reader");
            read.sink_with_marks(KafkaSink::new(brokers, to, Json::new()))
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
        _ => return Err(format!("unknown job {:?}", env.args()).into()),
    };
    sink.uid("sink");
    env.execute("job")?;
    Ok(())
}
