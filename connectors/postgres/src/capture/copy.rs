//! Copies the existing rows in the order of their primary key, in pieces with one transaction each.

use postgres::SimpleQueryMessage;
use postgres::types::PgLsn;
use tidemill::{Data, UserError};

use super::position::{Piece, Snapshot, Step};
use super::value::decode;
use super::worker::{Event, TICK, Worker};
use crate::Change;
use crate::table::list;

/// Most rows in memory.
const FETCHED_MAX: usize = 1000;

pub(super) fn run<T: Data>(worker: &mut Worker<T>) -> Result<(), UserError> {
    if worker.position.copied_at.is_none() && worker.position.pieces.is_empty() {
        await_older_transactions(worker)?;
    }
    while worker.position.copied_at.is_none() {
        copy_piece(worker)?;
    }
    Ok(())
}

/// Waits until all commits before the slot's start are visible. A commit is in the log before queries see it.
fn await_older_transactions<T>(worker: &mut Worker<T>) -> Result<(), UserError> {
    let own: String = worker.client.query_one("SELECT pg_current_xact_id()::text", &[])?.get(0);
    while worker.client.query_one("SELECT pg_snapshot_xmin(pg_current_snapshot()) < $1::text::xid8", &[&own])?.get(0) {
        worker.completed()?;
        std::thread::sleep(TICK);
    }
    Ok(())
}

fn copy_piece<T: Data>(worker: &mut Worker<T>) -> Result<(), UserError> {
    let (name, key) = (&worker.table.name, worker.table.key_list(""));
    let columns = list("", worker.table.columns.iter().map(|column| &column.name));
    let last = worker.position.pieces.last().and_then(|piece| piece.last.as_ref());
    let rest = last.map(|last| format!("WHERE ({key}) > ({})", worker.literals(last))).unwrap_or_default();
    // Lock before the snapshot is taken: a table that is rewritten after the snapshot would seem empty.
    worker.client.batch_execute(&format!(
        "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; LOCK TABLE ONLY {name} IN ACCESS SHARE MODE;
         SET LOCAL enable_sort = off;
         DECLARE piece NO SCROLL CURSOR FOR SELECT {columns} FROM ONLY {name} {rest} ORDER BY {key}"
    ))?;
    let moment = worker.client.query_one("SELECT pg_current_snapshot()::text, pg_current_wal_insert_lsn()", &[])?;
    let snapshot = Snapshot::parse(moment.get(0)).ok_or("pg_current_snapshot() has an unknown form")?;
    let mut copied = 0;
    while copied < worker.options.piece_rows {
        let before = copied;
        let fetch = format!("FETCH {} FROM piece", FETCHED_MAX.min(worker.options.piece_rows - copied));
        for message in worker.client.simple_query(&fetch)? {
            let SimpleQueryMessage::Row(row) = message else { continue };
            let values: Vec<_> = (0..row.len()).map(|index| row.get(index)).collect();
            let key = worker.key(&worker.table.columns, &values)?;
            let row = decode(&worker.table.name, &key, &worker.table.columns, &values)?;
            let step = if copied == 0 {
                Step::Piece(Piece { snapshot: snapshot.clone(), last: Some(key) })
            } else {
                Step::Row(key)
            };
            worker.send(Event { step, change: Some((Change::Insert(row), 0)) }, |_| Ok(()))?;
            copied += 1;
        }
        if copied == before {
            let step = Step::Copied(snapshot, moment.get::<_, PgLsn>(1).into());
            worker.send(Event { step, change: None }, |_| Ok(()))?;
            break;
        }
    }
    Ok(worker.client.batch_execute("COMMIT")?)
}
