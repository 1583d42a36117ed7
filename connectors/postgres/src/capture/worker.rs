//! What the phases of a capture share on its thread.

use std::sync::Weak;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crossbeam_channel::{SendTimeoutError, Sender};
use postgres::Client;
use postgres_protocol::escape::escape_literal;
use tidemill::{UserError, permanent};

use super::position::{Key, Position, Step};
use crate::table::{Column, Table};
use crate::{Change, Database};

/// Makes the copy and the stream print values alike, and in the forms that `value` reads.
pub(super) const TEXT_SETTINGS: [(&str, &str); 5] = [
    ("DateStyle", "ISO"),
    ("IntervalStyle", "iso_8601"),
    ("TimeZone", "UTC"),
    ("bytea_output", "hex"),
    ("extra_float_digits", "3"),
];

/// The longest time for which the thread blocks without a look at its task.
pub(super) const TICK: Duration = Duration::from_millis(100);

const ENDED: &str = "the task has ended";

#[derive(Clone)]
pub(super) struct Options {
    pub(super) database: Database,
    pub(super) table: String,
    pub(super) slot: String,
    pub(super) publication: String,
    pub(super) copies: bool,
    pub(super) piece_rows: usize,
}

pub(super) struct Event<T> {
    pub(super) step: Step,
    /// The record and its time. `None` if only the position advances.
    pub(super) change: Option<(Change<T>, i64)>,
}

pub(super) struct Worker<T> {
    pub(super) options: Options,
    pub(super) client: Client,
    pub(super) table: Table,
    /// The position after the last queued event.
    pub(super) position: Position,
    events: Sender<Result<Event<T>, UserError>>,
    completed: Weak<AtomicU64>,
}

impl<T> Worker<T> {
    pub(super) fn connect(
        options: Options,
        position: Position,
        events: Sender<Result<Event<T>, UserError>>,
        completed: Weak<AtomicU64>,
    ) -> Result<Self, UserError> {
        let mut client = options.database.connect()?;
        // A policy would hide rows from the copy, but not from the stream. This setting turns that into an error.
        for (name, value) in TEXT_SETTINGS.into_iter().chain([("row_security", "off")]) {
            client.execute("SELECT set_config($1, $2, false)", &[&name, &value])?;
        }
        Ok(Self { table: Table::find(&mut client, &options.table)?, options, client, position, events, completed })
    }

    /// Returns the log position of the newest completed checkpoint, or 0. Fails once the task has ended.
    pub(super) fn completed(&self) -> Result<u64, UserError> {
        Ok(self.completed.upgrade().ok_or(ENDED)?.load(Ordering::Relaxed))
    }

    /// Queues an event. While the queue is full, `attend` is called with the completed position.
    pub(super) fn send(
        &mut self,
        event: Event<T>,
        mut attend: impl FnMut(u64) -> Result<(), UserError>,
    ) -> Result<(), UserError> {
        self.position.advance(event.step.clone());
        let mut event = Ok(event);
        loop {
            match self.events.send_timeout(event, TICK) {
                Ok(()) => return Ok(()),
                Err(SendTimeoutError::Timeout(returned)) => event = returned,
                Err(SendTimeoutError::Disconnected(_)) => return Err(ENDED.into()),
            }
            attend(self.completed()?)?;
        }
    }

    pub(super) fn key(&self, columns: &[Column], values: &[Option<&str>]) -> Result<Key, UserError> {
        let value =
            |name: &str| Some((*values.get(columns.iter().position(|column| column.name == name)?)?)?.to_owned());
        let key: Option<Key> = self.table.key.iter().map(|column| value(&column.name)).collect();
        key.ok_or_else(|| {
            let advice = "capture it anew, with a key that is published, not generated and not changed";
            permanent(format!("a row of table {} lacks a column of the primary key; {advice}", self.table.name))
        })
    }

    /// Lists a key's values for SQL, with their types and collations.
    pub(super) fn literals(&self, key: &Key) -> String {
        let literals =
            key.iter().zip(&self.table.key).map(|(value, of)| format!("{}::{}", escape_literal(value), of.cast));
        literals.collect::<Vec<_>>().join(", ")
    }
}
