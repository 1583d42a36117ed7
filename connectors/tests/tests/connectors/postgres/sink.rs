//! What the sink writes, and its guarantees.

use std::cell::RefCell;

use serde_json::{Value, json};
use tidemill_postgres::PostgresSink;
use tidemill_test_servers::{Folder, Postgres};

use super::{SERVER, database};
use crate::ordeal::{assert_each_once_in_order_by_digit, survive};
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
fn mistakes_are_named_with_their_remedy() {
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
fn whatever_one_row_causes_is_diverted() {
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
