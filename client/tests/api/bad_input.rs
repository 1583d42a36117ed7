//! Tests that failures in user code or serialization name the operator, subtask and record.

use std::fmt;

use serde::{Deserialize, Serialize};
use tidemill::testing::{TestHarness, TestStream};
use tidemill::{Collector, Environment, Error, KeyedContext, KeyedProcessFunction, UserError, WatermarkStrategy};
use tidemill_model::execution::{Failure, FailureKind};

/// Input on which the user functions in this file fail.
const BAD: u64 = 4_321;

fn run(mode: &str, parallelism: u32, program: impl Fn(&Environment)) -> Failure {
    let mode = format!("execution.runtime-mode={mode}");
    let env = Environment::with_arguments(["-p", &parallelism.to_string(), "-D", &mode]).unwrap();
    program(&env);
    let Err(Error::JobFailed { failure, .. }) = env.execute("bad input") else { panic!("it must fail") };
    failure
}

fn check(number: &u64) -> u64 {
    assert!(*number != BAD, "out of tea");
    *number
}

#[derive(Clone, Serialize, Deserialize)]
struct PanicOnFormatRecord(u64);

impl fmt::Display for PanicOnFormatRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", check(&self.0))
    }
}

impl fmt::Debug for PanicOnFormatRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", check(&self.0))
    }
}

#[derive(Clone)]
struct IdentityFunction;

impl KeyedProcessFunction<u64, u64> for IdentityFunction {
    type Out = u64;

    fn process(
        &mut self,
        number: u64,
        _context: &mut KeyedContext<'_, u64>,
        out: &mut Collector<u64>,
    ) -> Result<(), UserError> {
        out.emit(number);
        Ok(())
    }
}

#[test]
fn panic_names_operator_subtask_and_borrowed_record() {
    type Program = fn(&Environment);
    let cases: [(&str, &str, Program); 8] = [
        ("Filter", "4321", |env| {
            env.generate_sequence(0..10_000, None).filter(|number| check(number) > 5).discard().end()
        }),
        ("Reduce", "4321", |env| {
            env.generate_sequence(0..10_000, None).key_by(check).reduce(|sum, number| *sum += number).discard().end();
        }),
        ("Keyed Process", "4321", |env| {
            env.generate_sequence(0..10_000, None).key_by(check).process(IdentityFunction).discard().end();
        }),
        ("Timestamps/Watermarks", "4321", |env| {
            let assigner = |number: &u64| i64::try_from(check(number)).unwrap();
            let numbers = env.generate_sequence(0..10_000, None);
            numbers.assign_timestamps_and_watermarks(WatermarkStrategy::monotonous(assigner)).discard().end();
        }),
        ("Routed", "4321", |env| {
            let numbers = env.generate_sequence(0..10_000, None).map(|number| number).name("Routed");
            let choose = |number: &u64, consumers: usize| usize::try_from(check(number)).unwrap() % consumers;
            numbers.partition_custom(choose).discard().end();
        }),
        ("Passed on", "4321", |env| {
            let choose = |number: &u64, consumers: usize| usize::try_from(check(number)).unwrap() % consumers;
            let numbers = env.generate_sequence(0..10_000, None).map(|number| number).name("Passed on");
            numbers.rebalance().partition_custom(choose).discard().end();
        }),
        ("Sink: text", "PanicOnFormatRecord(4321)", |env| {
            let path = std::env::temp_dir().join(format!("tidemill-bad-input-{}", std::process::id()));
            env.generate_sequence(0..10_000, None)
                .map(PanicOnFormatRecord)
                .write_as_text(path)
                .overwrite()
                .name("Sink: text")
                .end();
        }),
        ("Print", "PanicOnFormatRecord(4321)", |env| {
            env.generate_sequence(BAD..BAD + 1, None).map(PanicOnFormatRecord).print().name("Print").end();
        }),
    ];
    for (operator, record, program) in cases {
        for (mode, parallelism) in [("streaming", 1), ("streaming", 3), ("batch", 2)] {
            let failure = run(mode, parallelism, program);
            assert_eq!(failure.kind, FailureKind::Panic, "{operator}");
            assert_eq!(failure.operator.as_deref(), Some(operator));
            assert_eq!(failure.message, format!("out of tea; record: {record}"), "{operator}, {mode}");
            let text = failure.to_string();
            assert!(text.contains(&format!("operator {operator:?}")) && text.contains("subtask "), "{text}");
        }
    }
}

trait IgnoreSink: Sized {
    fn end(self) {}
}

impl IgnoreSink for tidemill::DataSink {}
impl IgnoreSink for tidemill::FileSink {}

#[test]
fn panic_message_shows_a_by_value_record_only_without_heap_data() {
    type Program = fn(&Environment);
    let cases: [(&str, Option<&str>, Program); 6] = [
        ("Map", Some("4321"), |env| {
            env.generate_sequence(0..10_000, None).rebalance().map(|number| check(&number)).discard().end();
        }),
        ("Flat Map", Some("(4321, 1)"), |env| {
            let pairs = env.generate_sequence(0..10_000, None).map(|number| (number, 1u8));
            pairs.flat_map(|pair| Some(check(&pair.0))).discard().end();
        }),
        ("Reduce", Some("4321"), |env| {
            let numbers = env.generate_sequence(0..10_000, None).key_by(|number| number % 2);
            numbers.reduce(|sum, number| *sum = sum.wrapping_add(check(&number))).discard().end();
        }),
        ("Fold", Some("4321"), |env| {
            let numbers = env.generate_sequence(0..10_000, None).key_by(|number| number % 2);
            numbers.fold(0u64, |sum, number| *sum = sum.wrapping_add(check(&number))).discard().end();
        }),
        ("Sink: function", Some("4321"), |env| {
            env.generate_sequence(0..10_000, None).for_each(|number| assert!(check(&number) < 10_000)).end();
        }),
        ("Tea", None, |env| {
            let texts = env.generate_sequence(0..10_000, None).map(|number| number.to_string());
            texts.map(|text| check(&text.parse().unwrap())).name("Tea").discard().end();
        }),
    ];
    for (operator, record, program) in cases {
        for (mode, parallelism) in [("streaming", 3), ("batch", 1)] {
            let failure = run(mode, parallelism, program);
            let message = record.map_or("out of tea".to_owned(), |record| format!("out of tea; record: {record}"));
            assert_eq!((failure.operator.as_deref(), &*failure.message), (Some(operator), &*message), "{mode}");
            assert!(failure.vertex.is_some_and(|vertex| vertex.subtask.0 < parallelism));
        }
    }
}

#[derive(Debug, Clone, Deserialize)]
struct UnserializableRecord(u64);

impl Serialize for UnserializableRecord {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.0 == BAD {
            return Err(serde::ser::Error::custom("the lid is shut"));
        }
        self.0.serialize(serializer)
    }
}

#[test]
fn a_record_that_cannot_be_encoded_names_its_type() {
    let failure = run("batch", 2, |env| {
        let _handle = env.generate_sequence(0..10_000, None).map(UnserializableRecord).collect();
    });
    assert_eq!(failure.kind, FailureKind::InvalidInput);
    assert_eq!(failure.operator.as_deref(), Some("Sink: collect"));
    let text = failure.message;
    assert!(text.contains("UnserializableRecord") && text.contains("the lid is shut"), "{text}");
}

#[test]
fn panic_is_reported_even_if_its_record_cannot_be_shown() {
    let bad = |number: &UnserializableRecord| check(&number.0) > 0;
    let mut harness = TestHarness::new(|numbers: TestStream<UnserializableRecord>| numbers.filter(bad)).unwrap();
    harness.push(UnserializableRecord(1), None).unwrap();
    let Err(Error::JobFailed { failure, .. }) = harness.push(UnserializableRecord(BAD), None) else {
        panic!("it must fail")
    };
    assert_eq!(failure.operator.as_deref(), Some("Filter"));
    assert!(failure.message.starts_with("out of tea; record: a "), "{}", failure.message);
    assert!(failure.message.ends_with("UnserializableRecord that cannot be serialized"), "{}", failure.message);
}

#[test]
fn long_record_is_truncated_in_the_message() {
    let mut harness = TestHarness::new(|words: TestStream<String>| {
        words.filter(|word| {
            assert!(word.len() < 1_000, "too long");
            true
        })
    })
    .unwrap();
    let Err(Error::JobFailed { failure, .. }) = harness.push("x".repeat(1_000_000), None) else {
        panic!("it must fail")
    };
    assert!(failure.message.starts_with("too long; record: \"xxx") && failure.message.ends_with("xxx..."));
    assert!(failure.message.len() < 600, "{}", failure.message.len());
}

/// Record whose serialized form lacks a required field.
#[derive(Clone, Serialize, Deserialize)]
struct RecordWithSkippedField {
    #[serde(skip_serializing)]
    word: String,
}

#[test]
fn undeserializable_type_is_refused_before_the_start() {
    let refused = |program: fn(&Environment)| {
        let env = Environment::with_arguments(["-p", "2"]).unwrap();
        program(&env);
        let error = env.execute("secrets").unwrap_err().to_string();
        assert!(error.contains("RecordWithSkippedField") && error.contains("missing field `word`"), "{error}");
    };
    refused(|env| {
        let secrets =
            env.generate_sequence(0..9, None).map(|number| RecordWithSkippedField { word: number.to_string() });
        secrets.rebalance().map(|secret| secret.word).discard();
    });
    refused(|env| {
        let numbers = env.generate_sequence(0..9, None).key_by(|number| *number);
        numbers
            .fold(RecordWithSkippedField { word: String::new() }, |_, _| {})
            .map(|(_, secret)| secret.word)
            .discard();
    });
}

#[test]
fn panic_on_a_consumed_line_reports_the_file_position() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("numbers");
    std::fs::write(&path, "1\n2\nthree\n4\n").unwrap();
    for mode in ["batch", "streaming"] {
        let failure =
            run(mode, 1, |env| env.read_text_file(&path).map(|line| line.parse::<u64>().unwrap()).discard().end());
        assert_eq!((failure.kind, failure.operator.as_deref()), (FailureKind::Panic, Some("Map")));
        assert!(failure.message.contains("ParseIntError"), "{}", failure.message);
        assert!(failure.message.ends_with("numbers from byte 10 to 12"), "{}", failure.message);
    }
}
