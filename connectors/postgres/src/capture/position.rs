//! How far a capture has come. Checkpoints and savepoints store these types.

use std::fmt;

use postgres::types::PgLsn;
use serde::{Deserialize, Serialize};

/// A primary key's values, as the server prints them.
pub(super) type Key = Vec<String>;

/// The transactions that a query saw. Ids have 32 bits and wrap around, as in the replication stream.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Snapshot {
    /// The first id that had not ended, nor had any later id.
    end: u32,
    running: Vec<u32>,
}

impl Snapshot {
    /// Parses the text of `pg_current_snapshot()`.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let id = |text: &str| u32::try_from(text.parse::<u64>().ok()? % (1 << 32)).ok();
        let mut ids = text.split_terminator([':', ',']).skip(1).map(id);
        Some(Self { end: ids.next()??, running: ids.collect::<Option<_>>()? })
    }

    pub(super) fn saw(&self, transaction: u32) -> bool {
        transaction.wrapping_sub(self.end).cast_signed() < 0 && !self.running.contains(&transaction)
    }
}

/// A range of keys that was copied under one snapshot. It begins after the previous piece.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Piece {
    pub(super) snapshot: Snapshot,
    /// The last key in the range. `None` in the final piece, which has no upper bound.
    pub(super) last: Option<Key>,
}

/// The source's only split.
#[derive(Clone, Serialize, Deserialize)]
pub struct Position {
    /// A random number by which an attempt knows its predecessors' connections.
    pub(super) token: u64,
    /// The log position before which every transaction was emitted. `None` until the slot exists.
    pub(super) lsn: Option<u64>,
    /// The commit position of the newest transaction, and how many of its changes were handled.
    pub(super) partial: (u64, u64),
    /// The copied pieces. They are discarded once the stream has passed `copied_at`.
    pub(super) pieces: Vec<Piece>,
    /// The log position at the end of the copy. `None` until then.
    pub(super) copied_at: Option<u64>,
}

/// One advance of the position.
#[derive(Clone)]
pub(super) enum Step {
    /// A piece begins with its first row.
    Piece(Piece),
    /// The newest piece has a further row.
    Row(Key),
    /// The snapshot has no further row. The number is the log's end.
    Copied(Snapshot, u64),
    Change((u64, u64)),
    Reached(u64),
}

impl Position {
    pub(super) fn new(token: u64, copies: bool) -> Self {
        Self { token, lsn: None, partial: (0, 0), pieces: Vec::new(), copied_at: (!copies).then_some(0) }
    }

    pub(super) fn advance(&mut self, step: Step) {
        match step {
            Step::Piece(piece) => self.pieces.push(piece),
            Step::Row(key) => {
                if let Some(piece) = self.pieces.last_mut() {
                    piece.last = Some(key);
                }
            }
            Step::Copied(snapshot, lsn) => {
                self.pieces.push(Piece { snapshot, last: None });
                self.copied_at = Some(lsn);
            }
            Step::Change(partial) => self.partial = partial,
            Step::Reached(lsn) => {
                self.lsn = self.lsn.max(Some(lsn));
                if self.copied_at.is_some_and(|copied_at| lsn >= copied_at) {
                    self.pieces.clear();
                }
            }
        }
    }
}

impl fmt::Debug for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.lsn, self.copied_at) {
            (None, _) => f.write_str("before the first row"),
            (Some(_), None) => write!(f, "in piece {} of the copy", self.pieces.len()),
            (Some(lsn), Some(_)) => write!(f, "at {}", PgLsn::from(lsn)),
        }
    }
}
