//! What the sink writes, and its guarantees.

use std::cell::RefCell;
use std::collections::BTreeMap;

use serde_json::{Value, json};
use tidemill::MarkedSink;
use tidemill_postgres::PostgresSink;
use tidemill_test_servers::{Folder, Postgres};

use super::{SERVER, database};
use crate::sink_contract::{assert_each_once_in_order_by_digit, survive};
use crate::{assert_fails, write};

fn new_table(name: &str, columns: &str) -> PostgresSink<Value> {
    SERVER.sql(&format!("CREATE TABLE {name} ({columns})"));
    PostgresSink::new(database(&SERVER), name)
}

#[test]
fn each_record_is_inserted_once_although_the_server_crashes() {
    let server = Postgres::start();
    server.sql("CREATE TABLE numbers (place serial, number bigint)");
    let (job, server) = (["postgres", &server.address.clone(), &server.certificate.clone()], RefCell::new(server));
    let read = || {
        server
            .borrow()
            .sql("SELECT number FROM numbers ORDER BY place")
            .lines()
            .map(|line| line.parse().unwrap())
            .collect()
    };
    assert_each_once_in_order_by_digit(&survive(&job, || server.borrow_mut().kill_and_restart(), read));
}

#[test]
fn the_last_record_of_a_key_wins_and_other_columns_stay() {
    let sink = new_table(r#""Up serts""#, r#""Id" int PRIMARY KEY, line text, note text DEFAULT 'new'"#);
    SERVER.sql(r#"INSERT INTO "Up serts" VALUES (1, 'a', 'old'), (2, 'b', 'old')"#);
    let rows =
        [(1, "c"), (2, "d"), (3, ""), (1, "e"), (2, ""), (3, "f")].map(|(id, line)| json!({ "Id": id, "line": line }));
    write(sink.delete_if(|row| row["line"] == ""), rows.into()).unwrap();
    assert_eq!(SERVER.sql(r#"SELECT * FROM "Up serts" ORDER BY 1"#), "1|e|old\n3|f|new");
}

#[test]
fn a_refused_row_fails_the_job_or_is_diverted() {
    let sink = new_table("strict", "number int CHECK (number > 0)");
    let rows =
        [json!(1), json!(-2), json!(3), json!("four"), json!("\0"), json!(6)].map(|number| json!({ "number": number }));
    assert_fails(write(sink.clone(), rows[..3].into()), &["strict_number_check", "divert_refused"]);
    SERVER.sql("CREATE TABLE refused (record text, reason text)");
    write(sink.divert_refused("refused"), rows.into()).unwrap();
    assert_eq!(SERVER.sql("SELECT * FROM strict"), "1\n3\n6");
    assert_eq!(
        SERVER.sql("SELECT count(*), min(record) FILTER (WHERE reason ~ 'check') FROM refused"),
        r#"3|{"number":-2}"#
    );
}

#[test]
fn misconfiguration_errors_state_the_remedy() {
    let (sink, folder) = (new_table("mistakes", "number int"), Folder::default());
    let write_to = |database, table| write(PostgresSink::new(database, table), vec![json!({ "number": 1 })]);
    assert_fails(write(sink.clone(), vec![json!({ "numbre": 1 })]), &["no writable column \"numbre\""]);
    assert_fails(write(sink.clone(), vec![json!([1])]), &["use a struct"]);
    assert_fails(write(sink.upsert(), vec![json!({ "number": 1 })]), &["give the table a primary key"]);
    assert_fails(write_to(database(&SERVER), "absent"), &["table absent does not exist"]);
    let with_password = |text| database(&SERVER).password_from_file(folder.write("password", text));
    assert_fails(write_to(with_password("wrong\n"), "mistakes"), &["password authentication failed"]);
    write_to(with_password("mill\n"), "mistakes").unwrap();
}

#[test]
fn errors_caused_by_one_row_divert_that_row() {
    let sink = new_table("guarded", "line text UNIQUE");
    SERVER.sql(
        "CREATE FUNCTION guard() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE ''no''; END';
         CREATE TRIGGER guard BEFORE INSERT ON guarded FOR EACH ROW WHEN (new.line = 'b') EXECUTE FUNCTION guard();
         CREATE TABLE aside (record text, reason text)",
    );
    let mut random = fastrand::Rng::with_seed(1);
    let long: String = (0..4000).map(|_| random.alphanumeric()).collect();
    write(sink.divert_refused("aside"), ["a", "b", &long, "c"].map(|line| json!({ "line": line })).into()).unwrap();
    assert_eq!(SERVER.sql("TABLE guarded; SELECT count(*) FROM aside"), "a\nc\n2");
}

#[test]
fn values_that_the_server_would_alter_are_refused() {
    SERVER.sql("CREATE DOMAIN price AS numeric(10, 2); CREATE TYPE offer AS (net price)");
    let cases = [
        ("price[]", json!([1.25, 100]), json!([1.005])),
        ("price[]", json!("{1.25,NULL}"), json!("{1,1.005}")),
        ("offer", json!({ "net": 1.25 }), json!({ "net": 1.005 })),
        ("offer", json!("(1.25)"), json!("(\"1.005\")")),
        ("offer[]", json!("{(1.25),NULL,\"()\"}"), json!("{(1),\"(1.005)\"}")),
        ("tsrange", json!("[2024-01-01 00:00,)"), json!("[2024-01-01 00:00+05,)")),
        ("interval day[]", json!(["P1D"]), json!(["P1DT23H"])),
        ("interval(0)", json!("PT1S"), json!("PT1.7S")),
        ("numeric(3, -1)", json!(20), json!("25")),
        ("money", json!(1.5), json!(1.005)),
        ("real", json!(631_664_770), json!(16_777_217)),
        ("float8", json!("NaN"), json!(9_007_199_254_740_993_u64)),
        ("timestamp(0)", json!("2024-12-31T23:59:59.000Z"), json!("2024-12-31T23:59:59.7")),
        ("timestamp", json!("infinity"), json!("2024-01-01T12:00:00+05:00")),
        ("timestamptz", json!("2024-01-01T12:00:00.123456+05:00"), json!("2024-01-01T12:00:00.123456789Z")),
        ("timestamp", json!("2024-01-01 10:00 PM"), json!("2024-01-01 12:00:00 PST")),
        ("date", json!("2024-01-01T00:00:00Z"), json!("2024-01-01T23:30:00")),
        ("name", json!("x".repeat(63)), json!("x".repeat(64))),
        ("interval", json!("1500 ms"), json!(1500)),
    ];
    for (index, (of, exact, inexact)) in cases.into_iter().enumerate() {
        let sink = new_table(&format!("exact{index}"), &format!("v {of}"));
        write(sink.clone(), vec![json!({ "v": exact })]).unwrap();
        assert_fails(write(sink.clone(), vec![json!({ "v": inexact })]), &["v, as", "allow_inexact_values"]);
        write(sink.allow_inexact_values(), vec![json!({ "v": inexact })]).unwrap();
    }
    let _ = new_table("zoned", "v timestamptz");
    let in_zone = |zone| {
        let address = format!("{} options='-c TimeZone={zone}'", SERVER.address);
        write(PostgresSink::new(address, "zoned"), vec![json!({ "v": "2024-01-01T12:00:00" })])
    };
    in_zone("UTC").unwrap();
    assert_fails(in_zone("Europe/London"), &["has no time zone"]);
}

#[test]
fn upsert_of_an_existing_row_may_omit_not_null_columns() {
    let sink = new_table("partial", "id int PRIMARY KEY, a text NOT NULL, b jsonb");
    SERVER.sql("INSERT INTO partial VALUES (1, 'old')");
    write(sink.upsert(), vec![json!({ "id": 1, "b": 2 })]).unwrap();
    let texts = BTreeMap::from([("id", "1"), ("b", "[3]")].map(|(name, text)| (name.to_owned(), text.to_owned())));
    write(PostgresSink::new(database(&SERVER), "partial").upsert(), vec![texts]).unwrap();
    assert_eq!(SERVER.sql("TABLE partial"), "1|old|[3]");
}

#[test]
fn unlogged_tables_and_missing_rls_policies_are_refused() {
    SERVER.sql("CREATE UNLOGGED TABLE fleeting (id int)");
    let (sink, row) = (PostgresSink::new(database(&SERVER), "fleeting"), || vec![json!({ "id": 1 })]);
    assert_fails(write(sink.clone(), row()), &["is unlogged"]);
    write(sink.allow_unlogged_table(), row()).unwrap();
    let _ = new_table("secured", "id int PRIMARY KEY");
    SERVER.sql(
        "INSERT INTO secured VALUES (1); CREATE ROLE limited; GRANT ALL ON secured, tidemill_marks TO limited;
         ALTER TABLE secured ENABLE ROW LEVEL SECURITY; CREATE POLICY reads ON secured FOR SELECT USING (true)",
    );
    let sink =
        PostgresSink::new(format!("{} options='-c role=limited'", SERVER.address), "secured").delete_if(|_| true);
    assert_fails(write(sink.clone(), row()), &["no row security policy"]);
    SERVER.sql("CREATE POLICY deletes ON secured FOR DELETE USING (true)");
    write(sink, row()).unwrap();
    assert_eq!(SERVER.sql("TABLE secured"), "");
    let absent = PostgresSink::<Value>::new(format!("{} dbname=absent", SERVER.address), "secured").mark("any");
    assert!(tidemill::is_permanent(&absent.unwrap_err()));
}
