//! The sink beside writers that stand still with their locks.

use std::thread::JoinHandle;

use serde_json::{Value, json};
use tidemill::{MarkedSink, UserError};
use tidemill_postgres::PostgresSink;
use tidemill_test_servers::until;

use super::SERVER;
use crate::frozen::MirroredJob;
use crate::sink_contract::staged;

/// A table that logs each write of a row. While its gate is closed, a write waits with its rows locked.
struct GatedTable(&'static str);

impl GatedTable {
    fn create(name: &'static str) -> Self {
        SERVER.sql(&format!(
            "CREATE TABLE {name} (number bigint PRIMARY KEY);
             CREATE TABLE {name}_log (place serial, number bigint);
             CREATE TABLE {name}_gate ();
             CREATE FUNCTION {name}() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN
                 INSERT INTO {name}_log (number) VALUES (new.number);
                 WHILE EXISTS (TABLE {name}_gate) LOOP PERFORM pg_sleep(0.01); END LOOP;
                 RETURN NULL;
             END';
             CREATE TRIGGER log AFTER INSERT OR UPDATE ON {name} FOR EACH ROW EXECUTE FUNCTION {name}()"
        ));
        Self(name)
    }

    fn close(&self) {
        SERVER.sql(&format!("INSERT INTO {}_gate DEFAULT VALUES", self.0));
    }

    fn open(&self) {
        SERVER.sql(&format!("DELETE FROM {}_gate", self.0));
    }

    fn holds_a_writer(&self) -> bool {
        let holders = format!("SELECT pid FROM pg_locks WHERE relation = '{}'::regclass", self.0);
        let sleepers = format!("SELECT pid FROM pg_stat_activity WHERE wait_event = 'PgSleep' AND pid IN ({holders})");
        !SERVER.sql(&sleepers).is_empty()
    }

    /// Takes the table's name as a writer, and begins to write the number 1 with the mark 1.
    fn begin_write(&self) -> JoinHandle<Result<(), UserError>> {
        let mut sink = PostgresSink::new(&SERVER.address, self.0).upsert();
        sink.take_over(self.0).unwrap();
        self.close();
        let write = std::thread::spawn(move || sink.write(&staged(&sink, json!({ "number": 1 })), 1));
        until("the write waits at the gate", || self.holds_a_writer());
        write
    }

    fn written(&self) -> Vec<u64> {
        let numbers = SERVER.sql(&format!("SELECT number FROM {}_log ORDER BY place", self.0));
        numbers.lines().map(|line| line.parse().unwrap()).collect()
    }
}

#[test]
fn take_over_ends_the_open_transaction_of_its_name_and_no_other() {
    let [own, foreign] = ["evicted", "spared"].map(GatedTable::create);
    let [evicted, spared] = [&own, &foreign].map(GatedTable::begin_write);
    let mut successor = PostgresSink::new(&SERVER.address, own.0).upsert();
    let taking = std::thread::spawn(move || successor.take_over("evicted").map(|()| successor));
    until("the name is taken over", || taking.is_finished());
    let mut successor = taking.join().unwrap().unwrap();
    evicted.join().unwrap().unwrap_err();
    assert_eq!(successor.mark(own.0).unwrap(), None);
    own.open();
    successor.write(&staged(&successor, json!({ "number": 1 })), 1).unwrap();
    assert_eq!(own.written(), [1]);
    foreign.open();
    spared.join().unwrap().unwrap();
}

#[test]
fn take_over_waits_if_its_role_may_not_end_the_session() {
    let table = GatedTable::create("awaited");
    let write = table.begin_write();
    SERVER.sql("CREATE ROLE patient LOGIN PASSWORD 'mill'; GRANT ALL ON awaited, tidemill_marks TO patient");
    let mut successor = PostgresSink::<Value>::new(SERVER.address.replace("user=tide", "user=patient"), table.0);
    let taking = std::thread::spawn(move || successor.take_over("awaited").and_then(|()| successor.mark("awaited")));
    let waiting = "SELECT 1 FROM pg_stat_activity
        WHERE usename = 'patient' AND wait_event_type = 'Lock' AND query_start < now() - interval '500 ms'";
    until("the take-over waits", || taking.is_finished() || SERVER.sql(waiting) == "1");
    table.open();
    write.join().unwrap().unwrap();
    assert_eq!(taking.join().unwrap().unwrap(), Some(1));
}

#[test]
fn mirrored_job_leaves_a_writer_frozen_before_its_write() {
    let table = GatedTable::create("frozen_before");
    let job = MirroredJob::start(&["postgres-trapped", &SERVER.address, table.0]);
    let frozen = job.freeze_before_write();
    job.outlive(frozen, || table.written());
}

#[test]
fn mirrored_job_leaves_a_writer_frozen_in_its_transaction() {
    let table = GatedTable::create("frozen_within");
    let job = MirroredJob::start(&["postgres-trapped", &SERVER.address, table.0]);
    table.close();
    let frozen = job.freeze_in_transaction(|| table.holds_a_writer());
    table.open();
    job.outlive(frozen, || table.written());
}
