//! Versions, settings, addresses, shutdowns and backups of the server.

use std::time::{Duration, Instant};

use rustix::process::Signal;
use serde_json::{Value, json};
use tidemill::{MarkedSink, Source, SplitReader, SplitStatus};
use tidemill_contract::{take, wait_for_status};
use tidemill_postgres::{Change, Database, PostgresSink, PostgresSource};
use tidemill_test_servers::{Postgres, Process, free_port, until};

use super::{SERVER, await_stream, database, new_table};
use crate::cluster::{Cluster, signal};
use crate::sink_contract::staged;
use crate::{assert_fails, embedded, open, write};

#[test]
fn postgres_18_publishes_generated_columns() {
    let server = Postgres::start_18();
    let columns = |kind| format!("id int PRIMARY KEY, twice int GENERATED ALWAYS AS (id * 2) {kind}");
    let source = new_table::<Value>(&server, "stored", &columns("STORED"));
    server.sql("INSERT INTO stored VALUES (1)");
    let (mut reader, row) = (open(&source), json!({ "id": 1, "twice": 2 }));
    assert_eq!(take(&mut reader, 1).unwrap(), [Change::Insert(row.clone())]);
    server.sql("DELETE FROM stored");
    assert_eq!(take(&mut reader, 1).unwrap(), [Change::Delete(row)]);
    assert_fails(take(&mut open(&new_table::<Value>(&server, "computed", &columns("VIRTUAL"))), 1), &["stored column"]);
    assert_eq!(
        server.sql("INSERT INTO computed VALUES (1); DELETE FROM computed; SELECT pubname FROM pg_publication"),
        "stored"
    );
    write(PostgresSink::new(database(&server), "stored").upsert(), vec![json!({ "id": 2 })]).unwrap();
    assert_eq!(take(&mut reader, 1).unwrap(), [Change::Insert(json!({ "id": 2, "twice": 4 }))]);
}

#[test]
fn source_does_not_block_server_shutdown_and_detects_a_restored_backup() {
    let mut server = Postgres::start();
    let source = new_table::<Value>(&server, "backed", "id int PRIMARY KEY");
    let mut reader = open(&source);
    await_stream(&server, "backed");
    server.sql("INSERT INTO backed VALUES (0)");
    take(&mut reader, 1).unwrap();
    server.copy_data("data", "backup");
    server.sql("INSERT INTO backed SELECT generate_series(1, 1000)");
    let mut reader = source.reader(reader.split()).unwrap();
    take(&mut reader, 1000).unwrap();
    server.copy_data("backup", "data");
    for rows in ["VALUES (-1)", "SELECT generate_series(1, 5000)"] {
        server.sql(&format!("INSERT INTO backed {rows}"));
        assert_fails(take(&mut source.reader(reader.split()).unwrap(), 1), &["restored from a backup"]);
    }
}

#[test]
fn sink_detects_a_server_restored_from_a_backup() {
    let (mut server, mut cluster) = (Postgres::start(), Cluster::start(1));
    server.sql("CREATE TABLE numbers (number bigint)");
    cluster.run(1, None, &["postgres", &server.address, &server.certificate]);
    cluster.await_checkpoint();
    server.copy_data("data", "backup");
    let count = server.sql("SELECT count(*) FROM numbers");
    until("further rows are written", || server.sql("SELECT count(*) FROM numbers") != count);
    cluster.await_checkpoint();
    server.copy_data("backup", "data");
    assert!(cluster.await_failure().contains("set back and lacks records"));
}

#[test]
fn server_side_timeouts_do_not_close_the_connectors_connections() {
    let _ = new_table::<Value>(&SERVER, "hasty", "id int PRIMARY KEY");
    SERVER.sql(
        "CREATE ROLE hasty SUPERUSER LOGIN PASSWORD 'mill'; ALTER ROLE hasty SET statement_timeout = 500;
         ALTER ROLE hasty SET idle_session_timeout = 500; ALTER ROLE hasty SET idle_in_transaction_session_timeout = 500",
    );
    let hasty = Database::new(SERVER.address.replace("user=tide", "user=hasty"));
    let mut sink = PostgresSink::new(hasty.clone(), "hasty");
    sink.take_over("hasty").unwrap();
    let mut open_transaction = SERVER.psql("SELECT txid_current(), pg_sleep(2)").spawn().unwrap();
    let mut reader = open(&PostgresSource::<Value>::new(hasty, "hasty", "hasty"));
    assert!(open_transaction.wait().unwrap().success());
    sink.write(&staged(&sink, json!({ "id": 1 })), 1).unwrap();
    assert_eq!(take(&mut reader, 1).unwrap(), [Change::Insert(json!({ "id": 1 }))]);
}

#[test]
fn four_subtasks_write_through_pgbouncer() {
    let ((_pool, address), env) = (SERVER.pooled(), embedded(4));
    SERVER.sql("CREATE TABLE pooled (id int PRIMARY KEY)");
    let rows = env.generate_sequence(0..1000, None).map(|id| json!({ "id": id }));
    rows.sink_with_marks(PostgresSink::new(address, "pooled").upsert());
    env.execute("write").unwrap();
    assert_eq!(SERVER.sql("SELECT count(*) FROM pooled"), "1000");
}

#[test]
fn connection_strings_follow_libpq() {
    let _ = new_table::<Value>(&SERVER, "addressed", "id int");
    let url = |rest: &str| {
        format!("postgresql://tide:mill@127.0.0.1:{},127.0.0.1:{}/postgres?{rest}", free_port(), SERVER.port)
    };
    let write_to = |address: String| write(PostgresSink::new(address, "addressed"), vec![json!({ "id": 1 })]);
    let verified = url(&format!("sslmode=verify-full&sslrootcert={}", SERVER.certificate));
    let mut reader = open(&PostgresSource::<Value>::new(verified.clone(), "addressed", "addressed").changes_only());
    await_stream(&SERVER, "addressed");
    write_to(verified).unwrap();
    write_to(url("sslmode=require")).unwrap();
    assert_eq!(take(&mut reader, 2).unwrap().len(), 2);
    assert_fails(write_to(url("sslmode=verify-full")), &["sslrootcert"]);
    assert_fails(write_to(url("sslmode=disable")), &["no encryption"]);
    let error = write_to("postgresql://tide:a@secret@127.0.0.1/postgres".to_owned()).unwrap_err().to_string();
    assert!(error.contains("%40") && !error.contains("secret"), "{error}");
}

#[test]
fn new_column_needs_no_restart_and_missing_rights_fail_permanently() {
    SERVER.sql("CREATE TABLE growing (id int); CREATE ROLE guest LOGIN PASSWORD 'mill'; GRANT ALL ON growing TO guest");
    let mut sink = PostgresSink::new(database(&SERVER), "growing");
    sink.take_over("growing").unwrap();
    sink.write(&staged(&sink, json!({ "id": 1 })), 1).unwrap();
    SERVER.sql("ALTER TABLE growing ADD note text");
    sink.write(&staged(&sink, json!({ "id": 2, "note": "a" })), 2).unwrap();
    assert_eq!(SERVER.sql("TABLE growing"), "1|\n2|a");
    let mut guest = PostgresSink::<Value>::new(SERVER.address.replace("user=tide", "user=guest"), "growing");
    let error = guest.take_over("guest").unwrap_err();
    assert!(tidemill::is_permanent(&error) && error.to_string().contains("what the role needs"), "{error}");
}

#[test]
fn snapshot_emits_only_durable_commits() {
    let mut server = Postgres::start();
    server.sql("ALTER SYSTEM SET wal_writer_delay = '10s'");
    server.sql("SELECT pg_reload_conf()");
    let source = new_table::<serde_json::Value>(&server, "hasty", "id int PRIMARY KEY, note text");
    server.sql("INSERT INTO hasty SELECT generate_series(1, 100), repeat('x', 262144)");
    let mut reader = open(&source);
    take(&mut reader, 1).unwrap();
    server.sql("SET synchronous_commit = off; UPDATE hasty SET note = 'new' WHERE id = 100");
    let last = take(&mut reader, 99).unwrap().pop();
    server.kill_and_restart();
    assert!(last == Some(Change::Insert(serde_json::json!({ "id": 100, "note": "new" }))));
    assert_eq!(server.sql("SELECT length(note) FROM hasty WHERE id = 100"), "3");
}

#[test]
fn frozen_sender_is_reported_until_it_speaks() {
    let server = Postgres::start();
    let mut reader = open(&new_table::<Value>(&server, "mute", "id int PRIMARY KEY"));
    wait_for_status(&mut reader, |status| *status == SplitStatus::CaughtUp).unwrap();
    let sender = server.sql("SELECT active_pid FROM pg_replication_slots WHERE slot_name = 'mute'");
    let thaw = Process::finally(&["sh", "-c", &format!("kill -s CONT {sender}")]);
    signal(sender.parse().unwrap(), Signal::STOP);
    let is_silent = |status: &SplitStatus| matches!(status, SplitStatus::Unavailable(why) if why.contains("silent"));
    wait_for_status(&mut reader, is_silent).unwrap();
    // Meanwhile, the premises are checked over another connection.
    let reported = Instant::now();
    until("the report has lasted", || {
        assert!(is_silent(&reader.status()), "{:?}", reader.status());
        reported.elapsed() > Duration::from_secs(3)
    });
    drop(thaw);
    wait_for_status(&mut reader, |status| *status == SplitStatus::CaughtUp).unwrap();
}
