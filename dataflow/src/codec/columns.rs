//! Models bitcode's columns, one per position in a type. bitcode panics if a column receives different kinds of values.

use std::collections::BTreeMap;

/// Kind of a value, and its number of parts if fixed.
pub(super) type Kind = (&'static str, usize);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CompoundLayout {
    /// One column per part.
    Fixed(usize),
    /// One column for all parts.
    List,
    /// One column for keys and one for values.
    Map,
}

#[derive(Debug)]
pub(super) struct InferredColumns {
    places: Vec<InferredColumn>,
    at: usize,
    /// Incomplete values: position, layout and number of parts seen.
    open: Vec<(usize, CompoundLayout, usize)>,
    /// Whether each position received only one kind of value.
    pub(super) are_steady: bool,
}

#[derive(Debug, Default)]
struct InferredColumn {
    kind: Option<Kind>,
    parts: BTreeMap<usize, usize>,
}

impl Default for InferredColumns {
    fn default() -> Self {
        Self { places: vec![InferredColumn::default()], at: 0, open: Vec::new(), are_steady: true }
    }
}

impl InferredColumns {
    /// Starts a top-level value.
    pub(super) fn begin(&mut self) {
        self.at = 0;
        self.open.clear();
    }

    /// Records a value of `kind` at the current position.
    pub(super) fn see(&mut self, kind: Kind) {
        let known = *self.places[self.at].kind.get_or_insert(kind);
        self.are_steady &= known == kind;
    }

    fn part(&mut self, of: usize, number: usize) -> usize {
        let next = self.places.len();
        let part = *self.places[of].parts.entry(number).or_insert(next);
        if part == next {
            self.places.push(InferredColumn::default());
        }
        part
    }

    /// Enters an enum variant.
    pub(super) fn variant(&mut self, index: usize) {
        self.see(("enum", 0));
        self.at = self.part(self.at, index);
    }

    /// Starts a compound value.
    pub(super) fn open(&mut self, parts: CompoundLayout) {
        match parts {
            // A single-part value shares the column of its part.
            CompoundLayout::Fixed(1) => {}
            CompoundLayout::Fixed(count) => self.see(("fields", count)),
            CompoundLayout::List => self.see(("list", 0)),
            CompoundLayout::Map => self.see(("map", 0)),
        }
        self.open.push((self.at, parts, 0));
    }

    /// Advances to the next part of the open value.
    pub(super) fn next(&mut self) {
        let Some((place, parts, count)) = self.open.last_mut() else { return };
        let of = *place;
        let number = *count;
        *count += 1;
        self.at = match parts {
            CompoundLayout::Fixed(1) => of,
            CompoundLayout::Fixed(_) => self.part(of, number),
            CompoundLayout::List => self.part(of, 0),
            CompoundLayout::Map => self.part(of, number % 2),
        };
    }

    pub(super) fn close(&mut self) {
        if let Some((place, ..)) = self.open.pop() {
            self.at = place;
        }
    }
}
