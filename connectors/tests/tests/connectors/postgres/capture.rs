//! The copy and the stream of a table, with restarts at any position.

use std::collections::BTreeMap;
use std::process::Stdio;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tidemill::{Source, SplitReader};
use tidemill_contract::take;
use tidemill_postgres::{Change, PostgresSink};
use tidemill_test_servers::{Postgres, until};

use super::{SERVER, await_stream, database, new_table};
use crate::cluster::Cluster;
use crate::{assert_fails, open, write};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Account {
    id: String,
    value: i32,
}

/// Applies a change, which must fit the rows exactly.
fn apply(rows: &mut BTreeMap<String, i32>, change: Change<Account>) {
    match change {
        Change::Insert(row) => assert_eq!(rows.insert(row.id, row.value), None),
        Change::Update { before, after } => assert_eq!(rows.insert(after.id, after.value), Some(before.value)),
        Change::Delete(row) => assert_eq!(rows.remove(&row.id), Some(row.value)),
        Change::Truncate => rows.clear(),
    }
}

/// Returns random transactions that insert, update, move and delete rows. `key` makes a key out of the number `#`.
fn churn(table: &str, key: &str, rounds: u32) -> String {
    let [one, other] = ["a", "b"].map(|number| key.replace('#', number));
    format!(
        "DO $$ DECLARE a int; b int; BEGIN FOR round IN 1..{rounds} LOOP
            a := random() * 300; b := random() * 300;
            INSERT INTO {table} AS t VALUES ({one}, 1) ON CONFLICT (id) DO UPDATE SET value = t.value + 1;
            DELETE FROM {table} WHERE id = {other};
            UPDATE {table} SET id = {other} WHERE id = {one} AND round % 2 = 0;
            PERFORM pg_sleep(0.002); COMMIT;
        END LOOP; END $$"
    )
}

#[test]
fn changes_during_the_snapshot_arrive_exactly_once() {
    // Neither kind of key is ordered like its bytes.
    let texts = "(CASE # % 2 WHEN 0 THEN 'a''' ELSE 'B\\' END || #)";
    for (table, of, key) in [("by_number", "int", "#"), ("by_text", "text COLLATE \"und-x-icu\"", texts)] {
        let source =
            new_table::<Account>(&SERVER, table, &format!("id {of} PRIMARY KEY, value int")).snapshot_chunk_rows(7);
        SERVER
            .sql(&format!("INSERT INTO {table} SELECT {}, 0 FROM generate_series(1, 300) AS n", key.replace('#', "n")));
        let (mut reader, mut rows) = (open(&source), BTreeMap::new());
        for _ in 0..10 {
            let mut writer = SERVER.psql(&churn(table, key, 150)).spawn().unwrap();
            take(&mut reader, 37).unwrap().into_iter().for_each(|change| apply(&mut rows, change));
            reader = source.reader(reader.split()).unwrap();
            assert!(writer.wait().unwrap().success());
        }
        SERVER.sql(&format!("INSERT INTO {table} VALUES ('999', 0)"));
        while !rows.contains_key("999") {
            apply(&mut rows, take(&mut reader, 1).unwrap().remove(0));
        }
        let expected = SERVER.sql(&format!("SELECT json_object_agg(id, value) FROM {table}"));
        assert_eq!(rows, serde_json::from_str(&expected).unwrap());
    }
}

#[test]
fn new_attempt_evicts_the_old_and_resumes_mid_transaction() {
    let source = new_table::<Value>(&SERVER, "keyless", "n int").publication("Shared one").changes_only();
    SERVER.sql(r#"INSERT INTO keyless VALUES (0); CREATE TABLE beside (); CREATE PUBLICATION "Shared one" FOR TABLE keyless, beside"#);
    let (mut first, row) = (open(&source), |n| Change::Insert(json!({ "n": n })));
    await_stream(&SERVER, "keyless");
    SERVER.sql(
        "INSERT INTO beside DEFAULT VALUES; TRUNCATE beside; INSERT INTO keyless VALUES (1), (2); TRUNCATE keyless",
    );
    assert_eq!(take(&mut first, 1).unwrap(), [row(1)]);
    let mut second = source.reader(first.split()).unwrap();
    assert_eq!(take(&mut second, 2).unwrap(), [row(2), Change::Truncate]);
    // Either of its two connections may notice the eviction first.
    assert!(!tidemill::is_permanent(&take(&mut first, 3).unwrap_err()));
    SERVER.sql("ALTER TABLE keyless ADD m int; INSERT INTO keyless VALUES (3, 4)");
    assert_eq!(take(&mut second, 1).unwrap(), [Change::Insert(json!({ "n": 3, "m": 4 }))]);
}

#[test]
fn many_types_round_trip_through_sink_snapshot_and_replication() {
    #[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
    enum Mood {
        Calm,
    }
    #[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
    struct ManyTypesRow {
        id: u64,
        flag: bool,
        ratio: f64,
        price: String,
        at: String,
        bytes: Vec<u8>,
        tags: Vec<Option<String>>,
        nested: Account,
        mood: Mood,
        absent: Option<i16>,
        large: String,
    }
    let columns =
        "id numeric PRIMARY KEY, flag bool, ratio float8, price numeric, at timestamptz, bytes bytea, tags text[],
        nested jsonb, mood text, absent int2, large text, unread int[] DEFAULT '{{1}}'";
    let source = new_table::<ManyTypesRow>(&SERVER, "wide", columns);
    SERVER.sql("ALTER TABLE wide ALTER large SET STORAGE EXTERNAL");
    let row = json!({
        "id": u64::MAX, "flag": true, "ratio": 0.1 + 0.2, "price": "1.10", "at": "2026-03-01T10:00:00.5Z", "bytes": [0, 255],
        "tags": ["a", "", null, "NULL", "{\"ü\\,"], "nested": { "id": "x", "value": 1 }, "mood": "Calm", "large": "x".repeat(9000),
    });
    let before: ManyTypesRow = serde_json::from_value(row).unwrap();
    write(PostgresSink::new(database(&SERVER), "wide"), vec![before.clone()]).unwrap();
    let mut reader = open(&source);
    assert_eq!(take(&mut reader, 1).unwrap(), [Change::Insert(before.clone())]);
    SERVER.sql("UPDATE wide SET flag = false; UPDATE wide SET ratio = NULL");
    assert_eq!(
        take(&mut reader, 1).unwrap(),
        [Change::Update { after: ManyTypesRow { flag: false, ..before.clone() }, before }]
    );
    assert_fails(
        take(&mut reader, 1),
        &["table public.wide, row [\"18446744073709551615\"], column ratio: NULL needs an Option"],
    );
}

#[test]
fn restore_behind_the_replication_slots_position_is_refused() {
    let server = Postgres::start();
    let source = new_table::<Value>(&server, "lost", "id int");
    assert_fails(take(&mut open(&source), 1), &["needs a primary key", "changes_only"]);
    server.sql("ALTER TABLE lost ADD PRIMARY KEY (id), REPLICA IDENTITY DEFAULT");
    assert_fails(take(&mut open(&source), 1), &["run ALTER TABLE lost REPLICA IDENTITY FULL"]);
    server.sql("ALTER TABLE lost REPLICA IDENTITY FULL");
    let mut reader = open(&source);
    await_stream(&server, "lost");
    let slot = |column: &str| server.sql(&format!("SELECT {column} FROM pg_replication_slots"));
    let start = slot("confirmed_flush_lsn");
    let [(old, log_end), _, (new, _)] = [1, 2, 3].map(|id| {
        server.sql(&format!("INSERT INTO lost VALUES ({id})"));
        take(&mut reader, 1).unwrap();
        (reader.split(), server.sql("SELECT pg_current_wal_insert_lsn()"))
    });
    assert_eq!(slot("confirmed_flush_lsn"), start, "only checkpoints move the slot");
    reader.completed(new.clone()).unwrap();
    let is_past = format!("confirmed_flush_lsn > '{log_end}'");
    until("the slot moves", || slot(&is_past) == "t");
    assert_fails(take(&mut source.reader(old).unwrap(), 1), &["has moved on to", "use a new slot"]);
    drop(reader);
    until("the slot is free", || slot("active") == "f");
    server.sql("ALTER SYSTEM SET max_slot_wal_keep_size = 0");
    until("the slot loses its log", || {
        server.sql("SELECT pg_reload_conf(), pg_switch_wal(); CHECKPOINT");
        slot("wal_status") == "lost"
    });
    assert_fails(take(&mut source.reader(new.clone()).unwrap(), 1), &["has lost its log"]);
    slot("pg_drop_replication_slot(slot_name)");
    assert_fails(take(&mut source.reader(new).unwrap(), 1), &["slot lost is gone"]);
}

#[test]
fn each_change_is_captured_once_despite_crashes_and_rescaling() {
    let (mut server, mut cluster) = (Postgres::start(), Cluster::start(1));
    create_accounts(&server);
    let job = ["postgres-capture", &server.address.clone(), &server.certificate.clone()];
    cluster.run(3, None, &job);
    for round in 0..4 {
        let mut writer = server.psql(&churn("accounts", "#", 1000)).spawn().unwrap();
        cluster.await_checkpoint();
        match round {
            0 => drop(server.sql("SELECT pg_terminate_backend(pid) FROM pg_stat_replication")),
            1 => cluster.kill_task_manager(0),
            2 => server.kill_and_restart(),
            _ => cluster.run(2, Some(&cluster.stop()), &job),
        }
        writer.wait().unwrap();
    }
    assert_changes_add_up(&server, &cluster);
}

#[test]
fn each_change_is_captured_once_while_the_running_job_is_rescaled() {
    let (server, mut cluster) = (Postgres::start(), Cluster::start(3));
    create_accounts(&server);
    let mut writer = server.psql(&churn("accounts", "#", 1_000_000)).stderr(Stdio::null()).spawn().unwrap();
    cluster.run(2, None, &["postgres-capture", &server.address, &server.certificate]);
    let await_changes = || {
        let count = || server.sql("SELECT count(*) FROM changes");
        let before = count();
        until("further changes are written", || count() != before);
    };
    await_changes();
    cluster.rescale(4);
    await_stream(&server, "accounts");
    cluster.rescale_and_kill_leader(1);
    await_changes();
    cluster.rescale(3);
    await_changes();
    assert_eq!(server.sql("SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE query LIKE 'DO %'"), "t");
    writer.wait().unwrap();
    assert_changes_add_up(&server, &cluster);
}

fn create_accounts(server: &Postgres) {
    let _ = new_table::<Account>(server, "accounts", "id int PRIMARY KEY, value int");
    server.sql(
        "INSERT INTO accounts SELECT generate_series(1, 3000), 0; CREATE TABLE changes (place serial, change json)",
    );
}

/// Stops the job at the log's end. Its changes must lead to the table's rows, step by step.
fn assert_changes_add_up(server: &Postgres, cluster: &Cluster) {
    // Only another table changes last, and the slot must pass that, too.
    server.sql("CREATE TABLE quiet ()");
    let passed = format!(
        "SELECT confirmed_flush_lsn >= '{}' FROM pg_replication_slots",
        server.sql("SELECT pg_current_wal_flush_lsn()")
    );
    until("the slot releases the log", || server.sql(&passed) == "t");
    cluster.stop();
    let mut rows = BTreeMap::new();
    server
        .sql("SELECT change FROM changes ORDER BY place")
        .lines()
        .for_each(|line| apply(&mut rows, serde_json::from_str(line).unwrap()));
    assert_eq!(rows, serde_json::from_str(&server.sql("SELECT json_object_agg(id, value) FROM accounts")).unwrap());
}
