//! A table that the sink fills from the capture equals its origin.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tidemill::{Data, MarkedSink, SinkStart};
use tidemill_contract::take;
use tidemill_postgres::{Change, PostgresSink};
use tidemill_test_servers::{Postgres, until};

use super::{SERVER, database, new_table};
use crate::cluster::Cluster;
use crate::{assert_fails, embedded, open, write};

/// Copies one value through a field of type `T`.
fn mirror<T: Data>(name: &str, of: &str, value: &str) -> Result<(), String> {
    #[derive(Clone, Serialize, Deserialize)]
    struct Row<T> {
        id: i32,
        value: T,
    }
    let source = new_table::<Row<T>>(&SERVER, name, &format!("id int PRIMARY KEY, value {of}"));
    SERVER.sql(&format!(
        "CREATE TABLE {name}_copy (LIKE {name} INCLUDING ALL); INSERT INTO {name} VALUES (1, '{value}')"
    ));
    let changes = take(&mut open(&source), 1).map_err(|error| error.to_string())?;
    write(PostgresSink::new(database(&SERVER), format!("{name}_copy")).changes(), changes).unwrap();
    let text = |table: &str| SERVER.sql(&format!("SELECT value IS NULL, value FROM {table}"));
    assert_eq!(text(&format!("{name}_copy")), text(name));
    Ok(())
}

#[test]
fn values_are_copied_exactly_or_refused() {
    SERVER.sql("CREATE DOMAIN flag AS boolean; CREATE DOMAIN moment AS timestamptz");
    mirror::<String>("m_text", "jsonb", r#"{"a": 123456789012345678901}"#).unwrap();
    mirror::<Value>("m_float", "jsonb", "0.9856906946328695").unwrap();
    mirror::<Option<Value>>("m_null", "jsonb", "null").unwrap();
    mirror::<Vec<Vec<u8>>>("m_bytes", "bytea[]", r#"{"\\x0102","\\x0304"}"#).unwrap();
    mirror::<Vec<String>>("m_boxes", "box[]", "{(1,1),(0,0);(2,2),(1,1)}").unwrap();
    mirror::<bool>("m_flag", "flag", "t").unwrap();
    mirror::<f64>("m_nan", "float8", "NaN").unwrap();
    mirror::<chrono::DateTime<chrono::Utc>>("m_time", "moment", "2026-03-01 10:00:00.000001+02").unwrap();
    mirror::<chrono::NaiveDateTime>("m_local", "timestamp", "2026-03-01 10:00:00.5").unwrap();
    mirror::<chrono::DateTime<chrono::Utc>>("m_as_utc", "timestamp", "2026-03-01 10:00:00.5").unwrap();
    mirror::<chrono::NaiveDate>("m_date", "date", "9999-12-31").unwrap();
    mirror::<rust_decimal::Decimal>("m_decimal", "numeric", "12345678901234567890.10").unwrap();
    mirror::<uuid::Uuid>("m_uuid", "uuid", "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11").unwrap();
    assert_fails(mirror::<Value>("m_large", "jsonb", "123456789012345678901"), &["would be rounded"]);
    assert_fails(mirror::<f64>("m_exact", "numeric", "0.12345678901234567891"), &["more digits"]);
}

/// Returns a table's rows after one write of `records`.
fn after(name: &str, columns: &str, rows: &str, changes: Vec<Change<Value>>) -> String {
    SERVER.sql(&format!("CREATE TABLE {name} ({columns}); INSERT INTO {name} OVERRIDING SYSTEM VALUE VALUES {rows}"));
    write(PostgresSink::new(database(&SERVER), name).changes(), changes).unwrap();
    SERVER.sql(&format!("TABLE {name} ORDER BY 1")).replace('\n', " ")
}

#[test]
fn batched_changes_equal_changes_applied_one_by_one() {
    let (put, delete) = (Change::Insert, |id| Change::Delete(json!({ "id": id })));
    let columns = "id int PRIMARY KEY, parent int REFERENCES tree ON DELETE CASCADE";
    let changes = vec![put(json!({ "id": 2, "parent": null })), delete(1)];
    assert_eq!(after("tree", columns, "(1, NULL), (2, 1), (3, 2)", changes), "2| 3|2");
    let changes = vec![put(json!({ "id": 2, "email": "c" })), put(json!({ "id": 1, "email": "b" }))];
    assert_eq!(after("mail", "id int PRIMARY KEY, email text UNIQUE", "(1, 'a'), (2, 'b')", changes), "1|b 2|c");
    let changes =
        vec![delete(1), put(json!({ "id": 1 })), put(json!({ "id": 2 })), put(json!({ "id": 3, "note": "x" }))];
    let columns = "id int PRIMARY KEY, note text DEFAULT 'new'";
    assert_eq!(after("absent_fields", columns, "(1, 'old'), (2, 'keep')", changes), "1|new 2|keep 3|x");
    let changes = vec![put(json!({ "id": 2 })), Change::Truncate, put(json!({ "id": 3 }))];
    assert_eq!(after("emptied", "id int PRIMARY KEY", "(1)", changes), "3");
}

#[test]
fn partitioning_that_could_reorder_a_keys_changes_fails() {
    SERVER.sql("CREATE TABLE overtaken (id int PRIMARY KEY)");
    let (row, sink) = (|| json!({ "id": 1 }), || PostgresSink::new(database(&SERVER), "overtaken"));
    let run = |way: &str, last: Change<Value>| {
        let env = embedded(2);
        let changes = env.from_collection(vec![Change::Insert(row()), last]);
        match way {
            "straight" => changes.sink_with_marks(sink().changes()),
            "keyed" => changes.partition_custom(|_, _| 1).sink_with_marks(sink().changes()).set_parallelism(2),
            "widened" => changes.sink_with_marks(sink().changes()).set_parallelism(3),
            _ => changes.rebalance().map(|all| all).set_parallelism(2).global().sink_with_marks(sink().changes()),
        };
        env.execute(way)
    };
    run("straight", Change::Truncate).unwrap();
    run("keyed", Change::Delete(row())).unwrap();
    assert_fails(run("keyed", Change::Truncate), &["a truncation", "straight to the sink"]);
    assert_fails(run("widened", Change::Delete(row())), &["a delete", "by the key"]);
    assert_fails(run("dealt, then joined", Change::Delete(row())), &["a delete", "by the key"]);
    let env = embedded(2);
    env.from_collection(vec![row(); 10_000]).sink_with_marks(sink().upsert()).set_parallelism(3);
    assert_fails(env.execute("upserts"), &["several records of the key 1"]);
}

#[test]
fn change_sink_needs_an_empty_table_without_cascading_deletes() {
    SERVER.sql(
        "CREATE TABLE bosses (id int PRIMARY KEY, boss int REFERENCES bosses ON DELETE CASCADE);
         INSERT INTO bosses VALUES (9, NULL)",
    );
    let (sink, mut start) = (PostgresSink::<Value>::new(database(&SERVER), "bosses"), SinkStart::default());
    start.is_endless = true;
    assert_fails(sink.clone().changes().start(start), &["a foreign key passes deletes on", "as_replica"]);
    let mut replica = sink.as_replica().changes();
    assert_fails(replica.start(start), &["the table has rows", "allow_existing_rows"]);
    replica.clone().allow_existing_rows().start(start).unwrap();
    start.is_restored = true;
    replica.start(start).unwrap();
    write(replica, vec![Change::Insert(json!({ "id": 1, "boss": 2 }))]).unwrap();
    assert_eq!(SERVER.sql("TABLE bosses ORDER BY 1"), "1|2\n9|");
}

#[test]
fn changes_that_conflict_with_table_constraints_fail() {
    let (row, update) = (|id, n| json!({ "id": id, "n": n }), |before, after| Change::Update { before, after });
    SERVER.sql(
        "CREATE TABLE shifted (id int PRIMARY KEY, n int GENERATED ALWAYS AS IDENTITY); INSERT INTO shifted VALUES (1), (2)",
    );
    let apply = |changes| write(PostgresSink::new(database(&SERVER), "shifted").changes(), changes);
    assert_fails(apply(vec![update(row(1, 1), row(2, 1))]), &["duplicate key"]);
    assert_fails(apply(vec![update(row(1, 1), row(1, 7))]), &["n is GENERATED ALWAYS"]);
    apply(vec![update(row(1, 1), row(1, 1)), update(row(2, 2), row(3, 2))]).unwrap();
    SERVER.sql("CREATE TABLE shifted_kids (id int REFERENCES shifted ON DELETE CASCADE)");
    assert_fails(apply(vec![Change::Delete(row(1, 1)), Change::Insert(row(4, 1))]), &["passes deletes on"]);
    assert_eq!(SERVER.sql("TABLE shifted ORDER BY 1"), "1|1\n3|2");
}

#[test]
fn identity_columns_deferrable_keys_and_odd_names_are_written() {
    let changes = || vec![Change::Insert(json!({ "id": 1, "n": 5 })), Change::Insert(json!({ "id": 2, "n": 6 }))];
    assert_eq!(
        after("identity", "id int PRIMARY KEY GENERATED ALWAYS AS IDENTITY, n int", "(1, 0)", changes()),
        "1|5 2|6"
    );
    assert_eq!(after("deferring", "id int PRIMARY KEY DEFERRABLE, n int", "(1, 0)", changes()), "1|5 2|6");
    SERVER.sql("CREATE DOMAIN needed AS int NOT NULL");
    assert_eq!(after("point", "id int PRIMARY KEY, n int, m needed DEFAULT 7", "(1, 0, 0)", changes()), "1|5|0 2|6|7");
}

#[test]
fn parallel_table_copy_applies_deletes_and_truncates() {
    let (server, mut cluster) = (Postgres::start(), Cluster::start(1));
    let _ = new_table::<Value>(&server, "accounts", "id int PRIMARY KEY, value int");
    server.sql(
        "INSERT INTO accounts SELECT generate_series(1, 20), 0; CREATE TABLE mirror (LIKE accounts INCLUDING ALL)",
    );
    cluster.run(4, None, &["postgres-mirror", &server.address]);
    let is_equal = || server.sql("TABLE accounts ORDER BY 1") == server.sql("TABLE mirror ORDER BY 1");
    until("the rows are copied", is_equal);
    server.sql("DELETE FROM accounts WHERE id <= 8; UPDATE accounts SET id = id + 100, value = 1 WHERE id > 15");
    until("the changes are applied", is_equal);
    cluster.rescale(2);
    cluster.rescale(3);
    server.sql("TRUNCATE accounts; INSERT INTO accounts SELECT generate_series(1, 200), 2");
    until("the rows behind the truncation stay", is_equal);
    cluster.stop();
    assert!(is_equal());
}
