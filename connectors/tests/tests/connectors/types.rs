//! Logical types mean the same to us, pyarrow, DuckDB and fastavro.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use chrono::{DateTime, NaiveDate, NaiveDateTime, Utc};
use rust_decimal::Decimal;
use serde::{Deserialize, Serialize};
use tidemill::{Data, Decode, Encode, Error, Json, JsonOptions};
use tidemill_contract::first_splits;
use tidemill_files::{AvroFiles, CsvFiles, FolderSink, FolderSource, Parquet, TimeUnit};
use tidemill_formats::Avro;
use tidemill_test_servers::{Folder, python};
use uuid::Uuid;

use crate::{assert_fails, read, sorted, write};

const TIME_MS: i64 = 1_772_359_200_500;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Row<T> {
    v: T,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Amount {
    cents: i64,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
enum Event {
    Deposit(Amount),
    Withdrawal(Amount),
}

/// The folder of the files that `peers.py` writes.
static THEIRS: LazyLock<String> = LazyLock::new(|| {
    let folder = format!("{}/peers", env!("CARGO_TARGET_TMPDIR"));
    std::fs::create_dir_all(&folder).unwrap();
    python(&folder, include_str!("../../peers.py"));
    folder
});

fn theirs<T: Data>(name: &str) -> Result<Vec<T>, Error> {
    let path = format!("{}/{name}", *THEIRS);
    let rows = if name.contains(".avro") {
        read(FolderSource::new(path, AvroFiles::<Row<T>>::new()))
    } else {
        read(FolderSource::new(path, Parquet::new()))
    };
    Ok(rows?.into_iter().map(|row| row.v).collect())
}

fn time() -> DateTime<Utc> {
    DateTime::from_timestamp_millis(TIME_MS).unwrap()
}

#[test]
fn timestamps_of_any_unit_are_read_exactly_or_refused() {
    for name in ["ms.parquet", "us.parquet", "ns.parquet", "us.avro"] {
        assert_eq!((theirs::<i64>(name).unwrap(), theirs(name).unwrap()), (vec![TIME_MS], vec![time()]), "{name}");
    }
    assert_fails(theirs::<i64>("fine.parquet"), &["not a whole number of", "integer_times"]);
    let rounding = Parquet::<Row<i64>>::new().integer_times(TimeUnit::Milliseconds);
    assert_eq!(read(FolderSource::new(format!("{}/fine.parquet", *THEIRS), rounding)).unwrap(), [Row { v: 1 }]);
    assert_eq!(theirs::<NaiveDateTime>("int96.parquet").unwrap()[0].to_string(), "9999-12-31 00:00:00");
    assert_eq!(theirs::<DateTime<Utc>>("int96.parquet").unwrap()[0].to_string(), "9999-12-31 00:00:00 UTC");
    assert_fails(theirs::<NaiveDate>("infinity.parquet"), &["infinite"]);
    assert_eq!(theirs::<DateTime<Utc>>("int96-fine.parquet").unwrap(), [DateTime::from_timestamp_nanos(1_000_000_001)]);
    for name in ["duration-s.parquet", "duration-ns.parquet"] {
        assert_eq!(theirs::<Vec<i64>>(name).unwrap(), [[2000]]);
    }
    assert_fails(theirs::<NaiveDate>("julian.parquet"), &["legacy calendar"]);
}

#[test]
fn no_format_silently_alters_a_decimal_or_float() {
    #[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
    #[serde(tag = "type")]
    enum InternallyTaggedEnum {
        Sale { price: Decimal, rate: f64 },
    }
    #[derive(Clone, Serialize, Deserialize)]
    struct FlattenedRow {
        #[serde(flatten)]
        row: Row<Decimal>,
    }
    assert_fails(
        read(FolderSource::new(format!("{}/long.parquet", *THEIRS), Parquet::<FlattenedRow>::new())),
        &["more digits"],
    );
    assert_fails(theirs::<Decimal>("tiny.parquet"), &["more digits"]);
    let (folder, long) = (Folder::default(), "12345678901234567.89");
    let csv = |text: &str| read(FolderSource::new(folder.write("csv", text), CsvFiles::<(Decimal,)>::new()));
    assert_eq!(csv(long).unwrap(), [(long.parse().unwrap(),)]);
    assert_fails(csv(&format!("0.{}", "1".repeat(29))), &["more digits"]);
    let values = read(FolderSource::new(folder.write("csv", "007,NaN,1.5"), CsvFiles::<Vec<serde_json::Value>>::new()));
    assert_eq!(serde_json::to_string(&values.unwrap()).unwrap(), r#"[["007","NaN",1.5]]"#);
    let sale =
        |price: &str| format!(r#"{{"type": "Sale", "rate": 0.10000000000000001, "price": {price}, "x": {long}}}"#);
    let exact = InternallyTaggedEnum::Sale { price: long.parse().unwrap(), rate: 0.1 };
    assert_eq!(Json::new().decode(sale(long).as_bytes()).unwrap(), Some(exact.clone()));
    assert_eq!(
        read(FolderSource::<InternallyTaggedEnum, _>::new(folder.write("json", sale(long)), JsonOptions::default()))
            .unwrap(),
        [exact]
    );
    for price in ["1e-30", &format!("\"0.{}\"", "1".repeat(29))] {
        assert_fails(Json::<InternallyTaggedEnum>::new().decode(sale(price).as_bytes()), &["more digits"]);
    }
    assert_fails(Json::new().encode(&[None, Some(f64::NAN)], &mut Vec::new()), &["NaN"]);
    Json::new().encode(&[None, Some(1.5)], &mut Vec::new()).unwrap();

    let avro = |rest: &str| Avro::<Decimal>::new(&format!(r#"{{"type": "bytes"{rest}}}"#));
    let (mut bytes, mut loose) = (Vec::new(), avro(r#", "logicalType": "decimal", "scale": "2""#).unwrap());
    loose.encode(&Decimal::new(53, 2), &mut bytes).unwrap();
    assert_eq!((&bytes[..], loose.decode(&bytes).unwrap()), (&b"\x025"[..], Some(Decimal::new(53, 2))));
    assert_fails(avro("").unwrap().decode(&bytes), &["does not fit"]);
    assert_fails(avro("").unwrap().encode(&Decimal::ONE, &mut bytes), &["does not fit"]);
    let mut negative = avro(r#", "logicalType": "decimal", "precision": 9, "scale": -2"#).unwrap();
    assert_fails(negative.decode(&bytes), &["does not fit"]);
}

#[test]
fn avro_writes_defaults_for_absent_fields_and_null_for_skipped() {
    #[derive(Clone, Serialize, Deserialize)]
    struct RowWithSkippedField {
        #[serde(skip_serializing_if = "Option::is_none")]
        skipped: Option<String>,
    }
    let field = |name| format!(r#"{{"name": "{name}", "type": ["string", "null"], "default": "x"}}"#);
    let schema =
        format!(r#"{{"type": "record", "name": "S", "fields": [{}, {}]}}"#, field("skipped"), field("missing"));
    let mut bytes = Vec::new();
    Avro::new(&schema).unwrap().encode(&RowWithSkippedField { skipped: None }, &mut bytes).unwrap();
    assert_eq!(bytes, b"\x02\x00\x02x");
}

#[test]
fn damaged_json_with_long_numbers_never_panics() {
    let (mut random, sound) =
        (fastrand::Rng::with_seed(7), r#"{"a\"ü": ["1.12345678901234567890123456789", 1.2345678901234567891e-3]}"#);
    let mut format = Json::<BTreeMap<String, Vec<Decimal>>>::new();
    let decoded = (0..20_000).filter(|_| {
        let mut bytes = sound.as_bytes().to_vec();
        (0..2).for_each(|_| _ = bytes.remove(random.usize(..bytes.len())));
        bytes.truncate(random.usize(..bytes.len() * 4));
        format.decode(&bytes).is_ok()
    });
    assert!(decoded.count() > 100);
}

#[test]
fn avro_union_branches_match_by_full_name() {
    #[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
    enum NamespacedDeposit {
        #[serde(rename = "shop.Deposit")]
        Shop(Amount),
        #[serde(rename = "bank.Deposit")]
        Bank(Amount),
    }
    let record =
        |name| format!(r#"{{"type": "record", "name": "{name}", "fields": [{{"name": "cents", "type": "long"}}]}}"#);
    let twins = format!("[{}, {}]", record("shop.Deposit"), record("bank.Deposit"));
    let (mut bytes, mut format) = (Vec::new(), Avro::new(&twins).unwrap());
    format.encode(&NamespacedDeposit::Bank(Amount { cents: 1 }), &mut bytes).unwrap();
    assert_eq!(
        (&bytes[..], format.decode(&bytes).unwrap()),
        (&[2, 2][..], Some(NamespacedDeposit::Bank(Amount { cents: 1 })))
    );
    assert_fails(Avro::<Event>::new(&twins).unwrap().decode(&bytes), &["bank.Deposit fits no single variant"]);

    let (folder, both) = (Folder::default(), format!("[{}, {}]", record("Deposit"), record("Withdrawal")));
    write(FolderSink::new(folder.path(""), AvroFiles::with_schema(both)), vec![Event::Withdrawal(Amount { cents: 1 })])
        .unwrap();
    let format = AvroFiles::<Event>::new().reader_schema(format!(r#"["null", {}]"#, record("Deposit")));
    assert_fails(read(FolderSource::new(folder.path(""), format)), &["is a Withdrawal, not a Deposit"]);
}

#[test]
fn serde_aliases_are_not_used_as_column_names() {
    #[derive(Clone, Serialize, Deserialize)]
    struct Place {
        #[serde(alias = "postcode")]
        zip: u8,
    }
    let folder = Folder::default();
    write(FolderSink::new(folder.path(""), Parquet::new()), vec![Row { v: None }, Row { v: Some(Place { zip: 1 }) }])
        .unwrap();
    let program = "import duckdb; print(duckdb.sql(\"SELECT v.zip FROM '*.parquet'\").fetchall())";
    assert_eq!(python(&folder.path(""), program), "[(None,), (1,)]");
    let csv = FolderSink::new(folder.path("csv"), CsvFiles::new());
    assert_fails(write(csv, vec![Row { v: None::<Place> }]), &["no fixed columns"]);
}

#[test]
fn decimals_dates_and_uuids_are_read() {
    for ending in ["parquet", "avro"] {
        let name = |name| format!("{name}.{ending}");
        assert_eq!(theirs::<Decimal>(&name("decimal")).unwrap(), [Decimal::new(1250, 2)]);
        assert_eq!(theirs::<String>(&name("decimal")).unwrap(), ["12.50"]);
        assert_eq!(theirs::<f64>(&name("decimal")).unwrap(), [12.5]);
        assert_fails(theirs::<i64>(&name("decimal")), &["12.50", "i64"]);
        assert_eq!(theirs::<Uuid>(&name("uuid")).unwrap(), [Uuid::from_u128(7)]);
        assert_eq!(theirs::<NaiveDate>(&name("date")).unwrap(), [time().date_naive()]);
        assert_fails(theirs::<Vec<i64>>(&name("null-list")), &["use an Option"]);
    }
    assert_eq!(theirs::<i64>("whole.parquet").unwrap(), [7]);
    assert_eq!(theirs::<String>("binary.parquet").unwrap(), ["text"]);
}

#[test]
fn columns_and_union_branches_match_by_name() {
    assert_eq!(theirs::<Option<f64>>("wide.parquet").unwrap(), [Some(7.0)]);
    assert_fails(theirs::<Option<i64>>("other.parquet"), &["none of"]);
    assert_eq!(theirs::<Option<Event>>("union.avro").unwrap(), [Some(Event::Deposit(Amount { cents: 500 }))]);
    assert_eq!(theirs::<Option<String>>("plain.avro").unwrap(), [Some("a".to_owned())]);
    assert_eq!(theirs::<BTreeMap<String, u8>>("nullable.avro").unwrap(), [[("a".to_owned(), 1)].into()]);
    let schema = r#"{"type": "record", "name": "Row", "fields": [{"name": "added", "type": "int", "default": 4},
        {"name": "renamed", "aliases": ["v"], "type": "string"}]}"#;
    let format = AvroFiles::<serde_json::Value>::new().reader_schema(schema);
    let rows = read(FolderSource::new(format!("{}/plain.avro", *THEIRS), format)).unwrap();
    assert_eq!(rows, [serde_json::json!({ "added": 4, "renamed": "a" })]);
}

fn values<T: Data>(path: &str) -> Result<Vec<T>, Error> {
    Ok(read(FolderSource::new(path, Parquet::<Row<T>>::new()))?.into_iter().map(|row| row.v).collect())
}

#[test]
fn primitive_parquet_columns_are_read_losslessly_or_refused() {
    let folder = Folder::default();
    let (numbers, texts) = (folder.path("numbers"), folder.path("texts"));
    write(FolderSink::new(&numbers, Parquet::new()), vec![Row { v: Some(-1_i64) }, Row { v: None }]).unwrap();
    write(FolderSink::new(&texts, Parquet::new()), vec![Row { v: "7".to_owned() }]).unwrap();
    assert_eq!(sorted(values::<Option<i32>>(&numbers).unwrap()), [None, Some(-1)]);
    assert_fails(values::<i64>(&numbers), &["null does not fit"]);
    assert_fails(values::<u64>(&numbers), &["does not fit into u64"]);
    assert_eq!((values::<String>(&texts).unwrap(), values::<u32>(&texts).unwrap()), (vec!["7".to_owned()], vec![7]));
}

#[test]
fn avro_and_parquet_files_are_read_fully_or_refused() {
    assert_eq!(theirs::<i64>("empty-block.avro").unwrap(), [1, 2]);
    assert_fails(theirs::<i64>("footer.parquet"), &["announces 6 rows, but yields 0"]);
    assert_fails(theirs::<i64>("cut.avro"), &["cut off"]);
    assert_fails(theirs::<i64>("checksum.parquet"), &["checksum"]);
    assert_eq!(
        first_splits(&FolderSource::new(format!("{}/groups.parquet", *THEIRS), Parquet::<Row<u8>>::new())).len(),
        3
    );
    assert!(sorted(theirs::<u8>("groups.parquet").unwrap()).into_iter().eq(0..10));
}

const SALE: &str = r#"{"type": "record", "name": "Sale", "fields": [
    {"name": "at", "type": {"type": "long", "logicalType": "timestamp-micros"}},
    {"name": "millis", "type": {"type": "long", "logicalType": "timestamp-micros"}},
    {"name": "day", "type": {"type": "int", "logicalType": "date"}},
    {"name": "price", "type": {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}},
    {"name": "id", "type": {"type": "string", "logicalType": "uuid"}},
    {"name": "bytes", "type": "bytes"}, {"name": "letter", "type": "string"}, {"name": "count", "type": "long"},
    {"name": "status", "type": ["null", {"type": "enum", "name": "Status", "symbols": ["New", "Paid"]}]}]}"#;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
enum Status {
    New,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Sale {
    at: DateTime<Utc>,
    millis: i64,
    day: NaiveDate,
    price: Decimal,
    id: Uuid,
    bytes: Vec<u8>,
    letter: char,
    count: u64,
    status: Status,
}

fn sale() -> Sale {
    let (at, price, id) = (time(), Decimal::new(-1250, 2), Uuid::from_u128(7));
    Sale {
        at,
        millis: TIME_MS,
        day: at.date_naive(),
        price,
        id,
        bytes: vec![0],
        letter: 'x',
        count: 3,
        status: Status::New,
    }
}

#[test]
fn other_tools_read_the_written_files() {
    let (folder, parquet) = (Folder::default(), Parquet::new().timestamp("millis").decimal("price", 9, 2));
    write(FolderSink::new(folder.path("parquet"), parquet.clone()), vec![sale()]).unwrap();
    write(FolderSink::new(folder.path("avro"), AvroFiles::with_schema(SALE)), vec![sale()]).unwrap();
    let program = r#"
import duckdb, fastavro, glob, pyarrow.parquet as pq
for row in [pq.read_table("parquet").to_pylist()[0], next(fastavro.reader(open(glob.glob("avro/*.avro")[0], "rb")))]:
    print(*row.values())
print(*duckdb.sql("FROM 'parquet/*.parquet'").types, sep=", ")"#;
    let row = "2026-03-01 10:00:00.500000+00:00 2026-03-01 10:00:00.500000+00:00 2026-03-01 -12.50 \
        00000000-0000-0000-0000-000000000007 b'\\x00' x 3 New";
    let types =
        "TIMESTAMP WITH TIME ZONE, TIMESTAMP WITH TIME ZONE, DATE, DECIMAL(9,2), UUID, BLOB, VARCHAR, UBIGINT, VARCHAR";
    assert_eq!(python(&folder.path(""), program), [row, row, types].join("\n"));
    assert_eq!(read(FolderSource::new(folder.path("parquet"), parquet.clone())).unwrap(), [sale()]);
    assert_eq!(read(FolderSource::new(folder.path("avro"), AvroFiles::<Sale>::new())).unwrap(), [sale()]);
    let finer = Sale { price: Decimal::new(1, 3), ..sale() };
    assert_fails(write(FolderSink::new(folder.path("finer"), parquet), vec![finer]), &["price", "0.001"]);
}

#[test]
fn enum_variant_selects_the_avro_union_branch_by_name() {
    let branch =
        |name| format!(r#"{{"type": "record", "name": "{name}", "fields": [{{"name": "cents", "type": "long"}}]}}"#);
    let (schema, mut bytes) = (format!("[{}, {}]", branch("Withdrawal"), branch("Deposit")), Vec::new());
    Avro::new(&schema).unwrap().encode(&Event::Deposit(Amount { cents: 1 }), &mut bytes).unwrap();
    assert_eq!(bytes, [2, 2]);
}

#[test]
fn damaged_schemas_and_messages_never_panic() {
    let (mut random, mut message) = (fastrand::Rng::with_seed(26), Vec::new());
    let mut avro = Avro::<Sale>::new(SALE).unwrap();
    avro.encode(&sale(), &mut message).unwrap();
    let mut damage = |bytes: &[u8]| {
        let mut bytes = bytes.to_vec();
        for _ in 0..random.usize(1..4) {
            let (at, byte) = (random.usize(..bytes.len()), if random.bool() { random.u8(..) } else { b'9' });
            bytes.splice(at..at + random.usize(..2), std::iter::repeat_n(byte, random.usize(..12)));
        }
        bytes
    };
    let mut accepted = 0;
    for _ in 0..20_000 {
        if let Ok(Some(record)) = avro.decode(&damage(&message)) {
            let mut bytes = Vec::new();
            // A decimal may have more digits than its schema allows.
            accepted += usize::from(avro.encode(&record, &mut bytes).is_ok());
            assert!(bytes.is_empty() || avro.decode(&bytes).unwrap() == Some(record));
        }
        if let Ok(mut other) = Avro::<Sale>::new(&String::from_utf8_lossy(&damage(SALE.as_bytes()))) {
            drop((other.decode(&message), other.encode(&sale(), &mut Vec::new())));
        }
    }
    assert!(accepted > 100);
}
