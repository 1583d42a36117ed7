//! Reads the messages that `debezium/record.py` has recorded from a real Debezium.

use std::process::Command;

use chrono::{DateTime, NaiveDate, NaiveDateTime, NaiveTime, Utc};
use rust_decimal::Decimal;
use serde::{Deserialize, Serialize};
use tidemill::{Data, Decode, DecodeError, Encode};
use tidemill_formats::{Avro, Change, Debezium, DebeziumType, Registry, TimeUnit};
use tidemill_test_servers::Service;

use crate::assert_fails;

fn recorded(name: &str) -> String {
    std::fs::read_to_string(format!("debezium/{name}.jsonl")).unwrap()
}

fn decoded<T: Data>(mut format: Debezium<T>, name: &str, line: usize) -> Result<Option<Change<T>>, DecodeError> {
    format.decode(recorded(name).lines().nth(line - 1).unwrap().as_bytes())
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Kinds {
    c_bigint: i64,
    c_real: f32,
    c_double: f64,
    c_decimal: Decimal,
    c_bytes: Vec<u8>,
    c_date: NaiveDate,
    c_time3: NaiveTime,
    c_timestamp6: NaiveDateTime,
    c_zoned: DateTime<Utc>,
}

fn first_row() -> Option<Change<Kinds>> {
    Some(Change::Insert(Kinds {
        c_bigint: i64::MAX,
        c_real: 1.5,
        c_double: std::f64::consts::PI,
        c_decimal: Decimal::new(123_456, 2),
        c_bytes: vec![0, 1, 0xfe, 0xff],
        c_date: "2024-02-29".parse().unwrap(),
        c_time3: "12:34:56.123".parse().unwrap(),
        c_timestamp6: "2024-02-29T12:34:56.123456".parse().unwrap(),
        c_zoned: "2024-02-29T10:34:56.123456Z".parse().unwrap(),
    }))
}

#[test]
fn schema_gives_scales_and_units() {
    for name in ["postgres-kinds", "mysql-kinds"] {
        assert_eq!(decoded(Debezium::json(), name, 1).unwrap(), first_row());
    }
}

#[test]
fn scales_and_units_are_never_guessed() {
    let name = "postgres-kinds.plain";
    assert_fails(decoded(Debezium::<Kinds>::json(), name, 1), &["c_decimal", "Debezium::column"]);
    let format = Debezium::json().column("c_decimal", DebeziumType::Decimal(2));
    assert_fails(decoded(format.clone(), name, 1), &["c_time3", "Debezium::column"]);
    let format = format
        .column("c_time3", DebeziumType::Time(TimeUnit::Milliseconds))
        .column("c_timestamp6", DebeziumType::Timestamp(TimeUnit::Microseconds));
    assert_eq!(decoded(format, name, 1).unwrap(), first_row());
}

#[test]
fn incomplete_changes_are_told_from_whole_ones() {
    #[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
    struct Customer {
        name: String,
        note: String,
    }
    let customer = |name: &str| Customer { name: name.to_owned(), note: "first".to_owned() };
    let json = Debezium::<Customer>::json;
    assert_eq!(
        decoded(json(), "mysql-customers", 4).unwrap(),
        Some(Change::Update { before: customer("Ada"), after: customer("Ada L") })
    );
    assert_fails(decoded(json(), "postgres-customers", 4), &["Debezium::upserts"]);
    assert_eq!(decoded(json().upserts(), "postgres-customers", 4).unwrap(), Some(Change::Insert(customer("Ada L"))));
    assert_eq!(decoded(json(), "postgres-customers", 6).unwrap(), None);
    assert_fails(decoded(json().upserts(), "postgres-customers", 11), &["note", "placeholder"]);
    assert_eq!(decoded(json(), "postgres-truncate", 1).unwrap(), Some(Change::Truncate));
}

#[test]
fn damage_at_any_byte_is_at_most_a_bad_record() {
    let message = recorded("postgres-kinds").lines().next().unwrap().as_bytes().to_vec();
    let mut format = Debezium::<Kinds>::json();
    let mut refused = 0;
    for at in (0..message.len()).step_by(3) {
        let mut damaged = message.clone();
        damaged[at] = b"9-\"{[e\xff"[at % 7];
        match format.decode(&damaged) {
            Err(DecodeError::Failed(error)) => panic!("byte {at}: {error}"),
            outcome => refused += usize::from(outcome.is_err()),
        }
    }
    assert!(refused > 100);
    assert_fails(format.decode(b"[0, null, 0, 0, 0, 0, 0]"), &["array"]);
    assert_eq!(format.decode(&message).unwrap(), first_row());
}

/// Reads rows with a placeholder and a null array in each format. Each format has its own names for them.
fn read_omitted_values() -> Result<(), tidemill::UserError> {
    #[derive(Debug, Clone, Default, Serialize, Deserialize)]
    #[serde(default)]
    struct Large {
        #[serde(alias = "avro_text", alias = "json_text")]
        text: String,
        #[serde(alias = "avro_list", alias = "json_list", alias = "changed_list")]
        list: Option<Vec<f64>>,
    }
    const PLACEHOLDER: &str = "__debezium_unavailable_value";
    let schema = r#"{"type": "record", "name": "Value", "fields": [{"name": "avro_text", "type": "string"},
        {"name": "avro_list", "type": ["null", {"type": "array", "items": "double"}]}]}"#;
    Avro::<Large>::new(schema)?.decode(format!("\x38{PLACEHOLDER}\0").as_bytes())?;
    Debezium::<Large>::json().upserts().decode(br#"{"op":"u","after":{"changed_list":null}}"#)?;
    let (_server, url) = Service::schema_registry();
    let registry = Registry::new(&url).auto_register();
    let schema = r#"{"$schema": "http://json-schema.org/draft-07/schema#", "type": "object"}"#;
    let row = serde_json::json!({ "json_text": PLACEHOLDER, "json_list": null, "unused": PLACEHOLDER, "__op": "u" });
    let mut message = Vec::new();
    registry.json_writer("omitted", schema).encode(&row, &mut message)?;
    registry.json_reader::<Large>().decode(&message)?;
    Ok(())
}

/// The warnings go to the process's log, so the test starts itself again.
#[test]
fn readers_warn_of_the_values_that_debezium_leaves_out() {
    const IS_READER: &str = "TIDEMILL_TEST_READER";
    if std::env::var_os(IS_READER).is_some() {
        return read_omitted_values().unwrap();
    }
    let mut again = Command::new(std::env::current_exe().unwrap());
    again.args(["--exact", "debezium::readers_warn_of_the_values_that_debezium_leaves_out"]);
    let output = again.env(IS_READER, "1").output().unwrap();
    let log = String::from_utf8(output.stderr).unwrap();
    let columns = log.lines().filter_map(|line| line.strip_prefix("warning: ")?.split(' ').next());
    let printed = String::from_utf8(output.stdout).unwrap();
    assert_eq!(
        Vec::from_iter(columns),
        ["avro_text", "avro_list", "changed_list", "json_text", "json_list"],
        "{printed}"
    );
}
