//! Values that a format could change unseen: each arrives as it is, or draws a warning or an error.

use rdkafka::producer::{BaseRecord, Producer};
use serde_json::{Value as Json, json};
use tidemill::{Encode, Raw};
use tidemill_formats::Registry;
use tidemill_test_servers::{Folder, WAIT_LIMIT, python};

use crate::formats::{REGISTRY, files, new_topic};
use crate::kafka::BROKER;
use crate::postgres::{SERVER, jdbc};
use crate::program::{folder_with, program, rows, run, sorted};

/// Returns the warnings of a script that succeeds.
pub(crate) fn warnings(folder: &Folder, script: &str) -> String {
    let output = program(&folder.path("")).args(["-e", script]).output().unwrap();
    let log = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.success(), "{log}");
    log
}

fn select(folder: &Folder, columns: &str, options: &str) -> Result<String, String> {
    let script = format!("CREATE TABLE t ({columns}) WITH ({options}); SELECT * FROM t");
    let mut rows: Vec<_> = rows(&mut program(&folder.path("")), &script)?.iter().map(|row| row.join(" ")).collect();
    rows.sort();
    Ok(rows.join("; "))
}

/// Writes `in.avro` with fastavro. The fields and the records are Python's literals.
pub(crate) fn avro_file(fields: &str, records: &str) -> Folder {
    let folder = Folder::default();
    let script = format!(
        "import fastavro
record = lambda name, **fields: dict(type='record', name=name, fields=[dict(name=n, type=t) for n, t in fields.items()])
with open('in.avro', 'wb') as out: fastavro.writer(out, record('Row', {fields}), {records})"
    );
    python(&folder.path(""), &script);
    folder
}

#[test]
fn instant_between_avro_and_postgres_stays_or_warns() {
    SERVER.sql("CREATE TABLE moments (v timestamptz)");
    let folder = avro_file("v=dict(type='long', logicalType='timestamp-millis')", "[dict(v=1780308000000)]");
    let script = |zone: &str, ty: &str, insert: &str| {
        format!(
            "SET 'table.local-time-zone' = '{zone}'; CREATE TABLE a (v {ty}) WITH ({});
            CREATE TABLE b (v {ty}) WITH ({}); CREATE TABLE p (v {ty}) WITH ({}); {insert}",
            files("in.avro", "avro"),
            files("out", "avro"),
            jdbc("moments")
        )
    };
    let inwards = "INSERT INTO p SELECT * FROM a";
    for insert in [inwards, "INSERT INTO b SELECT * FROM p"] {
        let log = warnings(&folder, &script("Europe/Berlin", "TIMESTAMP(3)", &format!("EXPLAIN {insert}")));
        assert!(log.contains("an instant shifts") && log.contains("p.v"), "{log}");
    }
    for (zone, ty) in [("Europe/Berlin", "TIMESTAMP_LTZ(3)"), ("UTC", "TIMESTAMP(3)")] {
        assert!(!warnings(&folder, &script(zone, ty, inwards)).contains("instant"));
    }
    assert_eq!(SERVER.sql("SELECT v = '2026-06-01 10:00Z' FROM moments"), "t\nt");
}

#[test]
fn lost_digits_draw_a_warning_with_the_column() {
    SERVER.sql(
        "CREATE VIEW digits AS SELECT 19.99 AS price, ARRAY[1.005] AS parts, 2.500 AS zeros,
        timestamp '2026-01-01 10:00:00.1234' AS fine, timestamp '2026-01-01 10:00' AS noon,
        timestamptz '2026-01-01 00:00Z' AS midnight",
    );
    let warned = |columns: &str| {
        let script = format!("CREATE TABLE t ({columns}) WITH ({}); SELECT * FROM t", jdbc("digits"));
        let log = warnings(&Folder::default(), &script);
        let columns = log.lines().filter_map(|line| line.strip_prefix("warning: ")?.split_once(" loses digits"));
        columns.map(|(column, _)| column).collect::<Vec<_>>().join(" ")
    };
    assert_eq!(
        warned(
            "price DECIMAL, parts ARRAY<DECIMAL(5, 2)>, zeros DECIMAL(5, 1), fine TIMESTAMP(3), noon DATE, midnight DATE"
        ),
        "price parts fine noon"
    );
    assert_eq!(warned("price DECIMAL(10, 2), parts ARRAY<DECIMAL(5, 3)>, fine TIMESTAMP(4), noon TIMESTAMP(0)"), "");
}

#[test]
fn rounded_decimal_of_a_text_draws_a_warning() {
    for (text, warns) in [("19.9\n19.990\n7\n1.5e-1", false), ("19.995", true), ("1e-3", true)] {
        let script = format!("CREATE TABLE t (d DECIMAL(5, 2)) WITH ({}); SELECT * FROM t", files("in", "csv"));
        assert_eq!(
            warnings(&folder_with(&[("in", text.as_bytes())]), &script).contains("loses digits"),
            warns,
            "{text}"
        );
    }
}

#[test]
fn cut_time_of_a_text_draws_a_warning() {
    for (ty, time, warns) in [
        ("TIMESTAMP(3)", "2026-01-01 10:00:00.123000", false),
        ("TIMESTAMP(3)", "2026-01-01 10:00:00.1234", true),
        ("TIME(0)", "10:00:00.5", true),
    ] {
        let script = format!("CREATE TABLE t (v {ty}) WITH ({}); SELECT * FROM t", files("in", "json"));
        let log = warnings(&folder_with(&[("in", json!({ "v": time }).to_string().as_bytes())]), &script);
        assert_eq!(log.contains("loses digits"), warns, "{time}");
    }
}

#[test]
fn integer_for_a_finer_time_of_avro_is_not_silent() {
    let copy = |logical: &str, ty: &str, value: i64| {
        let of = json!({ "type": "long", "logicalType": logical });
        let folder = avro_file(&format!("v={of}"), &format!("[dict(v={value})]"));
        let schema = json!({ "type": "record", "name": "Row", "fields": [{ "name": "v", "type": ["null", of] }] });
        let script = format!(
            "CREATE TABLE a (v {ty}) WITH ({}); CREATE TABLE b (v {ty}) WITH ({}, 'avro.schema' = '{schema}');
            INSERT INTO b SELECT * FROM a",
            files("in.avro", "avro"),
            files("out", "avro")
        );
        run(&folder, &script).and_then(|_| select(&folder, "v BIGINT", &files("out", "avro")))
    };
    assert!(copy("time-micros", "BIGINT", 60_000_000).unwrap_err().contains("declare TIME(6)"));
    assert_eq!(copy("time-micros", "TIME(6)", 60_000_001).unwrap(), "60000001");
    let instant = 1_772_359_200_123_456;
    let error = copy("timestamp-micros", "BIGINT", instant).unwrap_err();
    assert!(error.contains("taken as milliseconds") && error.contains("declare the column as TIMESTAMP(6)"), "{error}");
    assert_eq!(copy("timestamp-micros", "TIMESTAMP(6)", instant).unwrap(), instant.to_string());
}

#[test]
fn union_fills_the_field_of_its_branch() {
    let folder = avro_file(
        "v=['null', 'boolean', 'string'], pay=[record('Card', card='string'), record('Bank', iban='string')]",
        "[dict(v=True, pay=dict(card='1')), dict(v='s', pay=dict(iban='X'))]",
    );
    let read = |columns: &str| select(&folder, columns, &files("in.avro", "avro")).unwrap();
    assert_eq!(
        read("pay ROW<Card ROW<card STRING>, Bank ROW<iban STRING>>"),
        r#"{"Bank":null,"Card":{"card":"1"}}; {"Bank":{"iban":"X"},"Card":null}"#
    );
    assert_eq!(read("pay ROW<card STRING, iban STRING>"), r#"{"card":"1","iban":null}; {"card":null,"iban":"X"}"#);
    assert_eq!(
        read("v ROW<`boolean` BOOLEAN, `string` STRING>"),
        r#"{"boolean":null,"string":"s"}; {"boolean":true,"string":null}"#
    );
    assert_eq!(read("pay STRING, v STRING"), r#"{"card":"1"} true; {"iban":"X"} s"#);
}

#[test]
fn avro_has_long_decimals_and_those_of_debezium() {
    let folder = avro_file(
        "a=record('VariableScaleDecimal', scale='int', value='bytes'),
        b=dict(type='bytes', logicalType='decimal', precision=70, scale=0)",
        "[dict(a=dict(scale=s, value=n.to_bytes(20, signed=True, byteorder='big')), b=__import__('decimal').Decimal(n))
        for s, n in [(2, -1), (40, -10**40), (41, 4 * 10**40 + 1)]]",
    );
    let read = |columns: &str| select(&folder, columns, &files("in.avro", "avro")).unwrap();
    let zeros = "0".repeat(39);
    assert_eq!(read("a DECIMAL(10, 2)"), "-0.01; -1.0; 0.4");
    assert_eq!(read("a STRING, b STRING"), format!("-0.01 -1; -1.{zeros}0 -1{zeros}0; 0.4{zeros}1 4{zeros}1"));
}

/// Returns Kafka Connect's schema of a record.
pub(crate) fn connect_record(fields: &[(&str, Json)]) -> Json {
    let field = |(name, schema): &(&str, Json)| {
        let mut schema = schema.clone();
        schema["field"] = (*name).into();
        schema
    };
    json!({ "type": "struct", "fields": fields.iter().map(field).collect::<Vec<_>>() })
}

pub(crate) fn enveloped(schema: &Json, payload: &Json) -> String {
    format!(r#"{{"schema":{schema},"payload":{payload}}}"#)
}

fn named(name: &str) -> Json {
    json!({ "name": name, "parameters": { "scale": "2" } })
}

/// Returns a file with an upsert for each row.
fn debezium_file(fields: &[(&str, Json)], rows: &[Json]) -> Folder {
    let schema = connect_record(&[("after", connect_record(fields))]);
    let lines: Vec<_> = rows.iter().map(|row| enveloped(&schema, &json!({ "op": "u", "after": row }))).collect();
    folder_with(&[("in", lines.join("\n").as_bytes())])
}

#[test]
fn string_takes_long_decimals_and_infinite_times() {
    let fields = [
        ("a", named("io.debezium.data.VariableScaleDecimal")),
        ("b", named("io.debezium.time.MicroTimestamp")),
        ("c", named("io.debezium.time.MicroTime")),
        ("d", json!({ "items": named("io.debezium.time.Date") })),
    ];
    // The product of two quotients has 40 digits.
    let row = json!({ "k": 1, "a": { "scale": 40, "value": "DQ+g3TpiEFUySak4hfMjjjk=" },
        "b": 9_223_372_036_825_200_000_i64, "c": 86_400_000_000_i64, "d": [2_932_897, -719_529, null, -1] });
    let folder = debezium_file(&fields, &[row]);
    let read = |columns: &str| {
        select(&folder, &format!("{columns}, k INT PRIMARY KEY NOT ENFORCED"), &files("in", "debezium-json"))
    };
    assert_eq!(
        read("a STRING, b STRING, c STRING, d STRING").unwrap(),
        r#"0.4444444444444444444488888888888888888889 infinity 24:00:00.000000 ["+10000-01-01","-0001-12-31",null,"1969-12-31"] 1"#
    );
    assert_eq!(read("a DECIMAL(10, 2)").unwrap(), "0.44 1");
    assert_eq!(read("a DOUBLE").unwrap(), "0.4444444444444444 1");
    assert!(read("b TIMESTAMP(6)").unwrap_err().contains("STRING takes it"));

    let newer = debezium_file(&fields, &[json!({ "k": 1, "b": i64::MAX, "d": [2_146_033_000, -2_147_472_000] })]);
    let columns = "b STRING, d STRING, k INT PRIMARY KEY NOT ENFORCED";
    assert_eq!(
        select(&newer, columns, &files("in", "debezium-json")).unwrap(),
        r#"infinity ["infinity","-infinity"] 1"#
    );
}

#[test]
fn placeholder_is_found_before_its_type_is_applied() {
    let fields = [
        ("a", json!({ "items": named("io.debezium.time.Date") })),
        ("b", json!({ "items": named("io.debezium.time.MicroTimestamp") })),
        ("c", named("org.apache.kafka.connect.data.Decimal")),
    ];
    let numbers = b"__debezium_unavailable_value".as_slice();
    let rows = [
        json!({ "k": 1, "a": [1], "b": [0], "c": "AeJA" }),
        json!({ "k": 1, "a": numbers, "b": numbers, "c": "X19kZWJleml1bV91bmF2YWlsYWJsZV92YWx1ZQ==" }),
    ];
    let columns = "a ARRAY<DATE>, b ARRAY<TIMESTAMP(6)>, c STRING, k INT PRIMARY KEY NOT ENFORCED";
    assert_eq!(
        select(&debezium_file(&fields, &rows), columns, &files("in", "debezium-json")).unwrap(),
        r#"["1970-01-02"] ["1970-01-01 00:00:00"] 1234.56 1"#
    );
}

#[test]
fn json_opens_the_envelope_of_kafka_connect() {
    let schema = connect_record(&[
        ("cost", named("org.apache.kafka.connect.data.Decimal")),
        ("due", named("io.debezium.time.MicroTimestamp")),
        ("part", connect_record(&[("raw", json!({ "type": "bytes" }))])),
    ]);
    let payload = json!({ "cost": "AeJA", "due": 1, "part": { "raw": "AP8=" } });
    let lines = [
        enveloped(&schema, &payload),
        format!(r#"{{ "payload": {payload}, "schema": {schema} }}"#),
        r#"{"schema":{},"payload":{"cost":1},"cost":2.25}"#.to_owned(),
    ];
    let outbox = enveloped(&Json::Null, &json!({ "id": 1, "payload": "x" }));
    let folder = folder_with(&[("in/z=7/1", lines.join("\n").as_bytes()), ("outbox", outbox.as_bytes())]);
    let script = format!(
        "CREATE TABLE t (cost DECIMAL(10, 2), due TIMESTAMP(6), part ROW<raw BYTES>, z INT) PARTITIONED BY (z) WITH ({});
        SELECT * FROM t",
        files("in", "json")
    );
    let opened = r#"1234.56 1970-01-01 00:00:00.000001 {"raw":"AP8="} 7"#;
    assert_eq!(sorted(&folder.path(""), &script), [opened, opened, "2.25 null null 7"]);
    assert_eq!(select(&folder, "id INT, payload STRING", &files("outbox", "json")).unwrap(), "1 x");
    assert_eq!(select(&folder, "payload ROW<id INT>", &files("outbox", "json")).unwrap(), r#"{"id":1}"#);
    assert!(
        select(&folder, "other INT", &files("outbox", "json")).unwrap_err().contains("none of the table's columns")
    );
}

#[test]
fn json_with_none_of_the_columns_needs_a_declaration() {
    let folder = folder_with(&[("in", b"{\"A\":1}\n{}\n{\"b\":2}")]);
    let remedy = "'json.fail-on-missing-field' = 'false'";
    let error = select(&folder, "a INT", &files("in", "json")).unwrap_err();
    assert!(error.contains("line 3") && error.contains(remedy), "{error}");
    assert_eq!(select(&folder, "a INT", &format!("{}, {remedy}", files("in", "json"))).unwrap(), "1; null; null");
}

#[test]
fn wide_json_has_its_fields_in_any_order_and_case() {
    let list = |item: fn(usize) -> String| (0..300).rev().map(item).collect::<Vec<_>>();
    let fields = list(|at| format!(r#""other{at}":0,"{}{at:03}":{at}"#, ["c", "C"][at % 2])).join(",");
    let folder = folder_with(&[("in", format!(r#"{{{fields},"C000":-1}}"#).as_bytes())]);
    let mut columns = list(|at| format!("c{at:03} INT"));
    columns.reverse();
    let expected: Vec<_> = (0..300).map(|at| at.to_string()).collect();
    assert_eq!(select(&folder, &columns.join(", "), &files("in", "json")).unwrap(), expected.join(" "));
}

#[test]
fn long_csv_record_is_one_bad_record() {
    let inner = "7,abcdefg\n".repeat(110_000);
    let long = format!("1,\"{inner}\"\n2,b\n");
    let stray = format!("1,\"a\n{inner}");
    let folder = folder_with(&[("long", long.as_bytes()), ("stray", stray.as_bytes())]);
    let count = |name: &str, option: &str| {
        let script = format!(
            "SET 'parallelism.default' = '3'; CREATE TABLE t (n INT, s STRING) WITH ({}{option});
            SELECT COUNT(*) AS a, SUM(n) AS b FROM t",
            files(name, "csv")
        );
        rows(&mut program(&folder.path("")), &script).map(|rows| rows.concat().join(" "))
    };
    let skip = ", 'csv.ignore-parse-errors' = 'true'";
    let remedy = "'csv.multiline' = 'false'";
    let error = count("long", "").unwrap_err();
    assert!(error.contains("limit of 1048576 bytes") && error.contains(remedy), "{error}");
    assert!(error.contains("'csv.ignore-parse-errors' skips it"), "{error}");
    assert!(error.contains("quotes join 110001 lines of 1100004 bytes"), "{error}");
    assert_eq!(count("long", &format!("{skip}, {remedy}")).unwrap(), "110000 769995");
    assert_eq!(count("long", skip).unwrap(), "1 2");
    assert_eq!(count("stray", skip).unwrap(), "110000 770000");
    folder.write("endless", format!("1,\"{}", inner.repeat(62)));
    assert!(count("endless", skip).unwrap_err().contains("has not ended after 64 MiB"));
}

#[test]
fn skipped_csv_record_tells_its_lines_and_bytes() {
    let folder = folder_with(&[("in", b"1,\"a\n2,b\n3,5\",c\n4,d\n")]);
    let options = format!("{}, 'csv.ignore-parse-errors' = 'true'", files("in", "csv"));
    let log = warnings(&folder, &format!("CREATE TABLE t (n INT, s STRING) WITH ({options}); SELECT * FROM t"));
    assert!(log.contains("quotes join 3 lines of 15 bytes"), "{log}");
    assert_eq!(select(&folder, "n INT, s STRING", &(options + ", 'csv.multiline' = 'false'")).unwrap(), "2 b; 4 d");
}

/// Sends messages to a new topic, and returns its options. An empty value is a tombstone.
pub(crate) fn topic_with(name: &str, format: &str, messages: &[(Vec<u8>, Vec<u8>)]) -> String {
    let options = new_topic(name, format);
    let producer = BROKER.producer();
    for (key, value) in messages {
        let payload = (!value.is_empty()).then_some(value);
        producer.send(BaseRecord { payload, ..BaseRecord::to(name).key(key).partition(0) }).unwrap();
    }
    producer.flush(WAIT_LIMIT).unwrap();
    options
}

/// Turns the options of [`topic_with`] into those of `upsert-kafka`.
pub(crate) fn as_upserts(options: &str, key_format: &str) -> String {
    options
        .replace("'kafka'", &format!("'upsert-kafka', 'key.format' = '{key_format}'"))
        .replace("'scan.startup.mode' = 'earliest-offset', ", "")
        .replace("'format'", "'value.format'")
        .replace("'avro-confluent.url'", "'value.avro-confluent.url'")
}

/// Registers a schema of Avro, and puts its id before a value.
pub(crate) fn framed(schema: &Json, bytes: &[u8]) -> Vec<u8> {
    let registry = Registry::new(&REGISTRY.1).auto_register();
    let mut format = registry.avro_writer_with(schema["name"].as_str().unwrap(), &schema.to_string(), Raw).unwrap();
    let mut message = Vec::new();
    format.encode(&bytes.to_vec(), &mut message).unwrap();
    message
}

/// Row 1 stays. Row 2 has only its tombstone, and row 3 its delete too.
fn compacted(key: impl Fn(u8) -> Vec<u8>, change: impl Fn(&str, u8) -> Vec<u8>) -> Vec<(Vec<u8>, Vec<u8>)> {
    let steps = [("c", 1), ("c", 2), ("c", 3), ("d", 3), ("", 3), ("", 2)];
    steps.map(|(op, id)| (key(id), if op.is_empty() { Vec::new() } else { change(op, id) })).into()
}

#[test]
fn tombstone_of_a_compacted_topic_deletes_its_key() {
    const KEY: &str = "id INT PRIMARY KEY NOT ENFORCED";
    let folder = Folder::default();
    let change =
        |op: &str, id: u8| json!({ "op": op, "before": { "id": id }, "after": { "id": id } }).to_string().into();
    let wrapped = |id| enveloped(&connect_record(&[("id", json!({}))]), &json!({ "id": id })).into();
    let options = topic_with("compacted", "debezium-json", &compacted(wrapped, change));
    assert_eq!(select(&folder, &format!("{KEY}, `offset` BIGINT METADATA"), &options).unwrap(), "1 0");
    assert_eq!(select(&folder, "id INT", &options).unwrap(), "1; 2");
    let script = format!("CREATE TABLE t ({KEY}) WITH ({options}); SELECT SUM(id) FROM t");
    assert_eq!(sorted("/", &script), ["1"]);
    assert!(!warnings(&folder, &script).contains("has not seen"));
    let keyless = format!("CREATE TABLE t (id INT) WITH ({options}); SELECT * FROM t");
    assert!(warnings(&folder, &keyless).contains("a tombstone without its delete is skipped"));

    let options = topic_with("own-keys", "debezium-json", &compacted(|id| id.to_string().into(), change));
    let error = select(&folder, KEY, &options).unwrap_err();
    assert!(error.contains("offset 5") && error.contains("'key.format'"), "{error}");
    assert_eq!(select(&folder, KEY, &(options + ", 'key.format' = 'csv', 'key.fields' = 'id'")).unwrap(), "1");

    let row = json!({ "type": "record", "name": "Key", "fields": [{ "name": "id", "type": "int" }] });
    let fields = json!([{ "name": "before", "type": row }, { "name": "after", "type": "Key" }, { "name": "op", "type": "string" }]);
    let envelope = json!({ "type": "record", "name": "Envelope", "fields": fields });
    let messages =
        compacted(|id| framed(&row, &[2 * id]), |op, id| framed(&envelope, &[2 * id, 2 * id, 2, op.as_bytes()[0]]));
    assert_eq!(select(&folder, KEY, &topic_with("avro-keys", "debezium-avro-confluent", &messages)).unwrap(), "1");
}

#[test]
fn each_spelling_of_a_tombstone_deletes_its_key() {
    let schema = connect_record(&[("id", json!({})), ("v", json!({}))]);
    let spellings = [
        " ".to_owned(),
        "null".to_owned(),
        r#"{"payload": null, "schema": null}"#.to_owned(),
        enveloped(&schema, &Json::Null),
        format!(r#"{{ "schema": {schema}, "payload": null }}"#),
        format!(r#"{{"payload":null,"schema":{schema}}}"#),
    ];
    let topic = |name: &str, format: &str, value: &dyn Fn(Json) -> Json| {
        let key = |id: usize| enveloped(&schema, &json!({ "id": id })).into_bytes();
        let row = |id: usize| (key(id), value(json!({ "id": id, "v": 7 })).to_string().into_bytes());
        let deletes = spellings.iter().enumerate().map(|(id, text)| (key(id), text.clone().into_bytes()));
        topic_with(name, format, &(0..=spellings.len()).map(row).chain(deletes).collect::<Vec<_>>())
    };
    let folder = Folder::default();
    let columns = "id INT PRIMARY KEY NOT ENFORCED, v INT";
    let options = topic("spelled-changes", "debezium-json", &|row| json!({ "op": "c", "after": row }));
    assert_eq!(select(&folder, columns, &options).unwrap(), "6 7");
    assert_eq!(select(&folder, &format!("{columns}, `offset` BIGINT METADATA"), &options).unwrap(), "6 6 7");

    let options = topic("spelled-upserts", "json", &|row| json!({ "schema": schema, "payload": row }));
    let options = as_upserts(&options, "json");
    assert_eq!(select(&folder, columns, &options).unwrap(), "6 7");
    let outbox = "id INT PRIMARY KEY NOT ENFORCED, payload ROW<v INT>";
    assert_eq!(select(&folder, outbox, &options).unwrap(), r#"6 {"v":7}"#);
    assert_eq!(
        select(&folder, "id INT PRIMARY KEY NOT ENFORCED, payload STRING", &options).unwrap(),
        r#"6 {"id":6,"v":7}"#
    );
}

#[test]
fn placeholder_of_a_flattened_row_is_a_bad_row() {
    let fields = json!([{ "name": "id", "type": "int" }, { "name": "s", "type": ["null", "string"] }]);
    let schema = json!({ "type": "record", "name": "Flattened", "fields": fields });
    let avro =
        |text: &str| framed(&schema, &[&[2, 2, u8::try_from(2 * text.len()).unwrap()], text.as_bytes()].concat());
    let connect = |text: &str| enveloped(&Json::Null, &json!({ "id": 1, "s": text })).into_bytes();
    let texts = ["long", "__debezium_unavailable_value"];
    for (format, values) in [("avro-confluent", texts.map(avro)), ("json", texts.map(connect))] {
        let options = topic_with(&format!("flattened-{format}"), format, &values.map(|value| (b"1".to_vec(), value)));
        let error = select(&Folder::default(), "id INT, s STRING", &options).unwrap_err();
        assert!(error.contains("REPLICA IDENTITY FULL"), "{error}");
        assert_eq!(select(&Folder::default(), "id INT", &options).unwrap(), "1; 1");
        let columns = "id INT PRIMARY KEY NOT ENFORCED, s STRING";
        assert!(select(&Folder::default(), columns, &as_upserts(&options, "csv")).unwrap_err().contains("placeholder"));
    }
    let bare = json!({ "id": 1, "s": texts[1] }).to_string().into_bytes();
    let options = as_upserts(&topic_with("flattened-bare", "json", &[(b"1".to_vec(), bare)]), "csv");
    let script =
        format!("CREATE TABLE t (id INT PRIMARY KEY NOT ENFORCED, s STRING) WITH ({options}); SELECT * FROM t");
    assert!(warnings(&Folder::default(), &script).contains("Debezium's placeholder"));
}

#[test]
fn nested_values_of_debezium_have_their_scales_and_units() {
    let part = connect_record(&[
        ("d", named("org.apache.kafka.connect.data.Decimal")),
        ("t", named("io.debezium.time.MicroTimestamp")),
    ]);
    let value = json!({ "d": "AxY=", "t": 86_400_000_000_i64 });
    let row = json!({ "k": 1, "r": value, "m": { "a": [value] } });
    let folder = debezium_file(
        &[("r", part.clone()), ("m", json!({ "type": "map", "values": { "items": part } }))],
        std::slice::from_ref(&row),
    );
    folder.write("bare", json!({ "op": "c", "after": row }).to_string());
    let columns = "k INT PRIMARY KEY NOT ENFORCED, r ROW<t TIMESTAMP(3)>, m MAP<STRING, ARRAY<ROW<d DECIMAL(5, 2)>>>";
    let expected = r#"1 {"a":[{"d":7.9}]} {"t":"1970-01-02 00:00:00"}"#;
    assert_eq!(select(&folder, columns, &files("in", "debezium-json")).unwrap(), expected);
    let bare = files("bare", "debezium-json");
    assert!(select(&folder, columns, &bare).unwrap_err().contains("'debezium-json.time-unit'"));
    let told = ", 'debezium-json.time-unit' = 'microseconds', 'debezium-json.decimal-handling-mode' = 'precise'";
    assert_eq!(select(&folder, columns, &(bare + told)).unwrap(), expected);

    let time = json!({ "type": "long", "connect.name": "io.debezium.time.MicroTimestamp" });
    let part = json!({ "type": "record", "name": "Part", "fields": [{ "name": "t", "type": time }] });
    let row = json!({ "type": "record", "name": "Value", "fields": [{ "name": "r", "type": ["null", part] }] });
    let fields = json!([{ "name": "after", "type": row }, { "name": "op", "type": "string" }]);
    // The time is 1000.
    let value = framed(&json!({ "type": "record", "name": "Nested", "fields": fields }), b"\x02\xd0\x0f\x02c");
    let options = topic_with("nested", "debezium-avro-confluent", &[(Vec::new(), value)]);
    assert_eq!(select(&folder, "r ROW<t TIMESTAMP(3)>", &options).unwrap(), r#"{"t":"1970-01-01 00:00:00.001"}"#);
}

#[test]
fn null_array_of_an_update_without_its_old_row_warns() {
    let warns = |before: Json, array: Json| {
        let change = json!({ "op": "u", "before": before, "after": { "k": 1, "a": array } }).to_string();
        let script = format!(
            "CREATE TABLE t (k INT PRIMARY KEY NOT ENFORCED, a ARRAY<BOOLEAN>) WITH ({}); SELECT * FROM t",
            files("in", "debezium-json")
        );
        warnings(&folder_with(&[("in", change.as_bytes())]), &script).contains("a is NULL in an update")
    };
    assert!(warns(Json::Null, Json::Null));
    assert!(!warns(Json::Null, json!([true])));
    assert!(!warns(json!({ "k": 1, "a": [true] }), Json::Null));
}

#[test]
fn envelope_of_kafka_connect_follows_the_options_of_json() {
    let schema = connect_record(&[("d", named("org.apache.kafka.connect.data.Decimal"))]);
    let message = enveloped(&schema, &json!({ "id": 1, "d": "AxY=", "r": { "a": "x", "b": 2 } }));
    let folder = folder_with(&[("in", message.as_bytes())]);
    let read = |columns: &str, option: &str| {
        select(&folder, columns, &format!("{}, 'json.{option}' = 'true'", files("in", "json")))
    };
    for columns in ["id INT, x INT", "r ROW<b INT, x INT>"] {
        assert!(read(columns, "fail-on-missing-field").unwrap_err().contains("the field x is missing"));
    }
    assert_eq!(
        read("id INT, d DATE, r ROW<a INT, b INT>", "ignore-parse-errors").unwrap(),
        r#"null 1 {"a":null,"b":2}"#
    );
    assert_eq!(read("payload ROW<d DECIMAL(5, 2)>", "fail-on-missing-field").unwrap(), r#"{"d":7.9}"#);
}

#[test]
fn error_of_an_infinite_time_advises_string() {
    SERVER.sql("CREATE VIEW endless AS SELECT timestamp '-infinity' AS t");
    let error = select(&Folder::default(), "t TIMESTAMP(6)", &jdbc("endless")).unwrap_err();
    assert!(error.contains("STRING takes it"), "{error}");
    assert_eq!(select(&Folder::default(), "t STRING", &jdbc("endless")).unwrap(), "-infinity");
}
