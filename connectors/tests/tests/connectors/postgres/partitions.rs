//! Rows that come or go with a partition are emitted, or fail the job.

use serde_json::{Value, json};
use tidemill::{Source, SplitReader, UserError};
use tidemill_contract::take;
use tidemill_postgres::{Change, PostgresSource};
use tidemill_test_servers::{Postgres, until};

use super::{SERVER, await_stream};
use crate::{assert_fails, open};

/// Creates a partition of the table `#`, and an empty table that can become one. The role has no right on either.
const TABLES: &str = "CREATE TABLE # (id int PRIMARY KEY) PARTITION BY RANGE (id);
    CREATE TABLE #_low PARTITION OF # FOR VALUES FROM (0) TO (10); CREATE TABLE #_high (LIKE # INCLUDING ALL);
    ALTER TABLE #_low REPLICA IDENTITY FULL; ALTER TABLE #_high REPLICA IDENTITY FULL;
    CREATE ROLE # REPLICATION; GRANT SELECT ON # TO #; CREATE PUBLICATION # FOR TABLE #";

const ATTACH: &str = "ALTER TABLE # ATTACH PARTITION #_high FOR VALUES FROM (10) TO (20)";

fn insert(id: i32) -> Change<Value> {
    Change::Insert(json!({ "id": id }))
}

/// Returns the source of a table with one row, and its reader behind that row.
fn behind_first_row(
    server: &Postgres,
    name: &str,
) -> (PostgresSource<Value>, <PostgresSource<Value> as Source>::Reader) {
    server.sql(&TABLES.replace('#', name));
    let source = PostgresSource::new(format!("{} options='-c role={name}'", server.address), name, name)
        .allow_dropped_partitions();
    let mut reader = open(&source);
    await_stream(server, name);
    server.sql(&format!("INSERT INTO {name} VALUES (1)"));
    take(&mut reader, 1).unwrap();
    (source, reader)
}

/// Runs statements while the job is down, and returns its next changes.
fn after(name: &str, statements: &str, count: usize) -> Result<Vec<Change<Value>>, UserError> {
    let (source, reader) = behind_first_row(&SERVER, name);
    let split = reader.split();
    drop(reader);
    SERVER.sql(&statements.replace("ATTACH;", &format!("{ATTACH};")).replace('#', name));
    take(&mut source.reader(split)?, count)
}

#[test]
fn rows_that_bypass_the_wal_fail_the_job() {
    let again = "ALTER TABLE # DETACH PARTITION #_low; DELETE FROM #_low;
        ALTER TABLE # ATTACH PARTITION #_low FOR VALUES FROM (0) TO (10)";
    let cases = [
        (again, "attached again"),
        (
            "ALTER TABLE #_low SET UNLOGGED; INSERT INTO # VALUES (2); ALTER TABLE #_low SET LOGGED",
            "while it was unlogged",
        ),
        ("BEGIN; SAVEPOINT s; INSERT INTO #_high VALUES (11); RELEASE s; ATTACH; COMMIT", "an attached partition"),
        ("REVOKE SELECT ON # FROM #; INSERT INTO #_high VALUES (11); ATTACH;", "cannot check the rows"),
        ("BEGIN; ATTACH; COMMIT; INSERT INTO # VALUES (11); COMMIT; ALTER TABLE # DETACH PARTITION #_high", "detached"),
    ];
    for (index, (statements, reason)) in cases.into_iter().enumerate() {
        assert_fails(after(&format!("bypassed{index}"), statements, usize::MAX), &[reason, "accept_alteration"]);
    }
}

#[test]
fn truncate_is_emitted_before_rows_of_a_later_attached_partition() {
    let statements = "BEGIN; TRUNCATE #; INSERT INTO # VALUES (2); COMMIT; ATTACH; INSERT INTO # VALUES (12)";
    assert_eq!(after("emptied_parts", statements, 3).unwrap(), [Change::Truncate, insert(2), insert(12)]);
}

#[test]
fn truncating_one_partition_keeps_rows_of_a_newly_attached_one() {
    let statements = "ATTACH; INSERT INTO # VALUES (11); TRUNCATE #_low; INSERT INTO # VALUES (12)";
    assert_eq!(after("rotated", statements, 2).unwrap(), [insert(11), insert(12)]);
}

#[test]
fn truncate_cluster_and_vacuum_full_do_not_fail_the_job() {
    let (_, mut reader) = behind_first_row(&SERVER, "reloaded");
    let statements = format!(
        "BEGIN; {ATTACH}; SAVEPOINT s; INSERT INTO # VALUES (11); COMMIT; TRUNCATE #; INSERT INTO # VALUES (2)"
    );
    SERVER.sql(&statements.replace('#', "reloaded"));
    assert_eq!(take(&mut reader, 3).unwrap(), [insert(11), Change::Truncate, insert(2)]);
    SERVER.sql("UPDATE reloaded SET id = id; CLUSTER reloaded_low USING reloaded_low_pkey");
    assert!(matches!(take(&mut reader, 1).unwrap()[..], [Change::Update { .. }]));
    SERVER.sql("VACUUM FULL reloaded");
    for id in 3..6 {
        SERVER.sql(&format!("SELECT pg_sleep(1); INSERT INTO reloaded VALUES ({id})"));
        assert_eq!(take(&mut reader, 1).unwrap(), [insert(id)]);
    }
}

#[test]
fn a_commit_that_waits_for_a_standby_loses_no_row() {
    let server = Postgres::start();
    let (_, mut reader) = behind_first_row(&server, "awaited");
    let set_standbys = |names: &str| {
        server.sql(&format!("ALTER SYSTEM SET synchronous_standby_names = '{names}'"));
        server.sql("SELECT pg_reload_conf(); SELECT pg_sleep(1)");
    };
    set_standbys("absent");
    let mut commit =
        server.psql(&format!("{ATTACH}; INSERT INTO # VALUES (11)").replace('#', "awaited")).spawn().unwrap();
    until("the commit waits", || server.sql("SELECT 1 FROM pg_stat_activity WHERE wait_event = 'SyncRep'") == "1");
    server.sql("SELECT pg_sleep(1)");
    set_standbys("");
    assert!(commit.wait().unwrap().success());
    assert_eq!(take(&mut reader, 1).unwrap(), [insert(11)]);
    set_standbys("*");
    assert_fails(take(&mut reader, 1), &["as a synchronous standby"]);
}
