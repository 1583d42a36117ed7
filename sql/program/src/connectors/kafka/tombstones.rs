//! Finds the tombstones that JSON spells out, and deletes the key of a tombstone in Debezium's topic, because compaction
//! removes the delete before it.

use tidemill::{Decode, DecodeError};
use tidemill_formats::DebeziumReader;
use tidemill_sql_planner::data::{Cells, Row};

use crate::connectors::table_format::MessageReader;

/// Returns whether the first or the last member of an object is a `payload` of `null`, however the text is spaced.
#[inline]
fn has_null_payload(json: &[u8]) -> bool {
    const MEMBER: [&[u8]; 3] = [br#""payload""#, b":", b"null"];
    let first = |rest| MEMBER.iter().try_fold(rest, |rest: &[u8], word| rest.trim_ascii_start().strip_prefix(*word));
    let last = |rest| MEMBER.iter().try_rfold(rest, |rest: &[u8], word| rest.trim_ascii_end().strip_suffix(*word));
    let json = json.trim_ascii();
    json.strip_prefix(b"{").and_then(first).is_some() || json.strip_suffix(b"}").and_then(last).is_some()
}

/// Reads the values of one partition.
#[derive(Clone)]
pub(super) struct ValueReader {
    pub(super) format: MessageReader,
    /// `None` unless the table has Debezium's format and a primary key.
    pub(super) tombstones: Option<Box<Tombstones>>,
    /// Whether a value may spell a tombstone.
    pub(super) has_spelled_tombstones: bool,
    pub(super) was_tombstone: bool,
    /// Whether the last row was a delete.
    pub(super) has_deleted: bool,
}

#[derive(Clone)]
pub(super) struct Tombstones {
    /// The positions of the primary key.
    key: Vec<usize>,
    /// `None` without `key.format`.
    declared: Option<MessageReader>,
    /// The row that the last message has deleted. `None` after any other message.
    deleted: Option<Cells>,
}

impl Tombstones {
    pub(super) fn new(key: Vec<usize>, declared: Option<MessageReader>) -> Self {
        Self { key, declared, deleted: None }
    }

    /// Reads a message's key in the declared format, or else as Debezium writes it.
    fn read_key(&mut self, format: &mut MessageReader, bytes: &[u8]) -> Result<Cells, DecodeError> {
        let is_whole = |cells: &Cells| self.key.iter().all(|at| !cells.get(*at).is_null());
        match self.declared.as_mut().map(|declared| declared.decode(bytes)) {
            Some(Ok(Some(row))) if is_whole(&row.cells) => return Ok(row.cells),
            Some(Err(failed @ DecodeError::Failed(_))) => return Err(failed),
            _ => {}
        }
        let lacking = || DecodeError::Malformed("a column of the PRIMARY KEY is missing".to_owned());
        let MessageReader::Changes(changes) = format else { return Err(lacking()) };
        Some(changes.key(bytes)?).filter(is_whole).ok_or_else(lacking)
    }
}

impl Decode<Row> for ValueReader {
    #[inline]
    fn decode(&mut self, bytes: &[u8]) -> Result<Option<Row>, DecodeError> {
        let row = self.format.decode(bytes);
        // A table with a column `payload` makes a row even of an empty envelope.
        self.was_tombstone = self.has_spelled_tombstones
            && (!matches!(row, Ok(Some(_))) || has_null_payload(bytes))
            && DebeziumReader::is_tombstone(bytes);
        if self.was_tombstone {
            return Ok(None);
        }
        let delete = row.as_ref().ok().and_then(Option::as_ref).filter(|row| row.sides().1.is_none());
        self.has_deleted = delete.is_some();
        if let Some(tombstones) = &mut self.tombstones {
            tombstones.deleted = delete.map(|row| row.cells.clone());
        }
        row
    }

    #[inline]
    fn was_tombstone(&self) -> bool {
        self.was_tombstone
    }

    #[inline]
    fn next_record(&mut self) -> Option<Row> {
        self.format.next_record()
    }

    /// Skips a tombstone that follows its delete, so that the usual topic needs no readable keys.
    fn decode_tombstone(&mut self, bytes: &[u8]) -> Result<Option<Row>, DecodeError> {
        let Some(tombstones) = &mut self.tombstones else {
            if matches!(self.format, MessageReader::Changes(_)) && !std::mem::take(&mut self.has_deleted) {
                DebeziumReader::warn_of_lone_tombstone();
            }
            return Ok(None);
        };
        match (tombstones.read_key(&mut self.format, bytes), tombstones.deleted.take()) {
            (Ok(key), Some(deleted)) if tombstones.key.iter().all(|at| key.get(*at) == deleted.get(*at)) => Ok(None),
            (Ok(key), _) => Ok(Some(Row::delete(key))),
            (Err(DecodeError::Malformed(_)), Some(_)) => Ok(None),
            (Err(DecodeError::Malformed(reason)), None) => Err(DecodeError::Malformed(format!(
                "cannot delete by a tombstone's key: {reason}; describe the key with 'key.format' and 'key.fields'"
            ))),
            (Err(failed), _) => Err(failed),
        }
    }

    #[inline]
    fn is_in_copy(&self) -> bool {
        self.format.is_in_copy()
    }
}
