//! Follows the slot, and leaves out the changes that the copy or an earlier attempt has emitted.

use postgres::types::PgLsn;
use postgres_protocol::escape::{escape_identifier, escape_literal};
use tidemill::{Data, UserError, permanent};

use super::connection::Connection;
use super::pgoutput::{self, Begin, Message, Values};
use super::position::{Key, Step};
use super::worker::{Event, Worker};
use super::{slot, value};
use crate::Change;
use crate::table::Column;

const MALFORMED: &str = "the replication stream is malformed; check that the server is PostgreSQL 14 or later";

struct Stream<'a, T> {
    worker: &'a mut Worker<T>,
    connection: Connection,
    columns: Vec<Column>,
    /// `None` between transactions.
    transaction: Option<Begin>,
    /// The number of changes so far in the transaction.
    count: u64,
}

/// Runs until the task ends or the connection fails.
pub(super) fn run<T: Data>(worker: &mut Worker<T>) -> Result<(), UserError> {
    let name = format!("tidemill-{:016x}", worker.position.token);
    // The server may not have noticed that an earlier attempt is dead.
    let evict = "SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity WHERE application_name = $1";
    worker.client.execute(evict, &[&name])?;
    let user: String = worker.client.query_one("SELECT session_user", &[])?.get(0);
    let start = format!(
        "START_REPLICATION SLOT {} LOGICAL {} (proto_version '1', publication_names {})",
        escape_identifier(&worker.options.slot),
        PgLsn::from(worker.position.lsn.unwrap_or(0)),
        escape_literal(&escape_identifier(&worker.options.publication)),
    );
    let connection = Connection::open(&worker.options.database, &user, &name, &start).map_err(|error| {
        let advice = "the role needs REPLICATION, and no other job may use the slot";
        format!("open replication slot {}: {error}; {advice}", worker.options.slot)
    })?;
    // Check again, now that no other client can move the slot.
    slot::check(worker)?;
    let mut stream = Stream { worker, connection, columns: Vec::new(), transaction: None, count: 0 };
    loop {
        stream.connection.confirm(stream.worker.completed()?, false)?;
        if let Some(bytes) = stream.connection.receive()? {
            stream.handle(pgoutput::parse(&bytes, stream.worker.table.oid).ok_or(MALFORMED)?)?;
        }
    }
}

impl<T: Data> Stream<'_, T> {
    fn send(&mut self, step: Step, change: Option<(Change<T>, i64)>) -> Result<(), UserError> {
        self.worker.send(Event { step, change }, |completed| self.connection.confirm(completed, false))
    }

    fn handle(&mut self, message: Message<'_>) -> Result<(), UserError> {
        match message {
            Message::KeepAlive { lsn, wants_reply } => {
                self.connection.confirm(self.worker.completed()?, wants_reply)?;
                // This lets the server delete its log while the table is quiet.
                if self.transaction.is_none() {
                    self.send(Step::Reached(lsn), None)?;
                }
            }
            Message::Begin(begin) => (self.transaction, self.count) = (Some(begin), 0),
            Message::Commit { end_lsn } => {
                self.transaction = None;
                self.send(Step::Reached(end_lsn), None)?;
            }
            Message::Columns(columns) => self.columns = columns,
            Message::Row { old, new } => self.row(old, new)?,
            Message::IncompleteRow => {
                let (name, advice) = (&self.worker.table.name, "set it again, and capture the table with a new slot");
                return Err(permanent(format!("table {name} changed without REPLICA IDENTITY FULL; {advice}")));
            }
            Message::Truncate => self.offer(None, |_| Ok(Change::Truncate))?,
            Message::Other => {}
        }
        Ok(())
    }

    fn row(&mut self, old: Option<Values<'_>>, new: Option<Values<'_>>) -> Result<(), UserError> {
        let [old, new] =
            [old, new].map(|row| row.map(|row| self.worker.key(&self.columns, &row).map(|key| (key, row))));
        let (old, new) = (old.transpose()?, new.transpose()?);
        if let (Some(old), Some(new)) = (&old, &new)
            && old.0 == new.0
        {
            return self
                .offer(Some(&old.0), |own| Ok(Change::Update { before: own.decode(old)?, after: own.decode(new)? }));
        }
        old.iter().try_for_each(|old| self.offer(Some(&old.0), |own| own.decode(old).map(Change::Delete)))?;
        new.iter().try_for_each(|new| self.offer(Some(&new.0), |own| own.decode(new).map(Change::Insert)))
    }

    fn decode(&self, (key, values): &(Key, Values<'_>)) -> Result<T, UserError> {
        value::decode(&self.worker.table.name, key, &self.columns, values)
    }

    /// Emits a change unless the job has it already. Without a key, the change concerns all rows.
    fn offer(
        &mut self,
        key: Option<&Key>,
        change: impl FnOnce(&Self) -> Result<Change<T>, UserError>,
    ) -> Result<(), UserError> {
        let Begin { commit_lsn, time, id } = self.transaction.ok_or(MALFORMED)?;
        self.count += 1;
        let place = (commit_lsn, self.count);
        if place <= self.worker.position.partial || self.was_copied(id, key)? {
            return Ok(());
        }
        self.send(Step::Change(place), Some((change(self)?, time)))
    }

    /// Returns whether the key's piece saw the transaction.
    fn was_copied(&mut self, transaction: u32, key: Option<&Key>) -> Result<bool, UserError> {
        // Later pieces have later snapshots, so one key separates the pieces that missed the transaction from the rest.
        let pieces = &self.worker.position.pieces;
        let missed = &pieces[..pieces.partition_point(|piece| !piece.snapshot.saw(transaction))];
        let Some(piece) = missed.last() else { return Ok(!pieces.is_empty()) };
        let Some(border) = &piece.last else { return Ok(false) };
        let Some(key) = key else {
            let name = &self.worker.table.name;
            return Err(permanent(format!("table {name} was truncated during its copy; start the job anew")));
        };
        if self.worker.table.key.iter().all(|column| ["smallint", "integer", "bigint"].contains(&&*column.cast)) {
            let number = |text: &String| text.parse::<i64>().ok();
            return Ok(key.iter().map(number).gt(border.iter().map(number)));
        }
        // Only the server knows the order of other types and of collations.
        let compare = format!("SELECT WHERE ({}) > ({})", self.worker.literals(key), self.worker.literals(border));
        Ok(!self.worker.client.query_typed(&compare, &[])?.is_empty())
    }
}
