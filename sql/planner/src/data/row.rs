//! The records between operators. An update is one record, so no operator or sink sees half of it.

use serde::{Deserialize, Serialize};

use super::Cells;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    Insert,
    Delete,
    /// With the cells before the update.
    Update(Box<Cells>),
}

/// A change to a table. A delete and an update carry the whole former row.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Row {
    pub change: Change,
    pub cells: Cells,
}

impl Row {
    #[inline]
    pub fn insert(cells: Cells) -> Self {
        Self { change: Change::Insert, cells }
    }

    #[inline]
    pub fn delete(cells: Cells) -> Self {
        Self { change: Change::Delete, cells }
    }

    /// Returns the change from one row to another. `None` is an absent row, and the result if nothing changes.
    #[inline]
    pub fn between(before: Option<Cells>, after: Option<Cells>) -> Option<Self> {
        match (before, after) {
            (None, after) => after.map(Self::insert),
            (before, None) => before.map(Self::delete),
            (Some(before), Some(cells)) => (before != cells).then(|| Self::update(before, cells)),
        }
    }

    #[inline]
    pub fn update(before: Cells, cells: Cells) -> Self {
        Self { change: Change::Update(before.into()), cells }
    }

    /// Returns the row before and after the change.
    #[inline]
    pub fn sides(&self) -> (Option<&Cells>, Option<&Cells>) {
        match &self.change {
            Change::Insert => (None, Some(&self.cells)),
            Change::Delete => (Some(&self.cells), None),
            Change::Update(before) => (Some(before), Some(&self.cells)),
        }
    }

    /// Returns the change in Flink's terms: `+I`, `-D`, or `-U` followed by `+U`.
    pub fn signed(&self) -> impl Iterator<Item = (&'static str, &Cells)> {
        let (before, after) = self.sides();
        let (minus, plus) = if before.is_some() && after.is_some() { ("-U", "+U") } else { ("-D", "+I") };
        before.map(|cells| (minus, cells)).into_iter().chain(after.map(|cells| (plus, cells)))
    }

    /// Turns an update that changes `key` into a delete and an insert.
    pub fn within_key(self, key: &[usize]) -> impl Iterator<Item = Self> + use<> {
        let is_same = |before: &Cells| key.iter().all(|at| before.get(*at).compare(self.cells.get(*at)).is_eq());
        let is_moved = matches!(&self.change, Change::Update(before) if !is_same(before));
        let (first, second) = match self.change {
            Change::Update(before) if is_moved => (Self::delete(*before), Some(Self::insert(self.cells))),
            _ => (self, None),
        };
        std::iter::once(first).chain(second)
    }
}
