//! What bitcode sees of values: it has a column for each place in a type, and panics where another kind of value comes to one.

use std::collections::BTreeMap;

/// What comes to a place, and how many parts it has if that is fixed.
pub(super) type Kind = (&'static str, usize);

/// How the parts of a value are laid out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Parts {
    /// Each has a column.
    Fixed(usize),
    /// All share one.
    List,
    /// Keys have one, and values.
    Map,
}

/// The columns of a type, as far as values have shown them.
#[derive(Debug)]
pub(super) struct Columns {
    places: Vec<Place>,
    at: usize,
    /// Values that are not complete: their places, and how many parts they have got.
    open: Vec<(usize, Parts, usize)>,
    /// Whether only one kind of value came to each place.
    pub(super) are_steady: bool,
}

#[derive(Debug, Default)]
struct Place {
    kind: Option<Kind>,
    parts: BTreeMap<usize, usize>,
}

impl Default for Columns {
    fn default() -> Self {
        Self { places: vec![Place::default()], at: 0, open: Vec::new(), are_steady: true }
    }
}

impl Columns {
    /// Another value begins.
    pub(super) fn begin(&mut self) {
        self.at = 0;
        self.open.clear();
    }

    /// This comes to the place.
    pub(super) fn see(&mut self, kind: Kind) {
        let known = *self.places[self.at].kind.get_or_insert(kind);
        self.are_steady &= known == kind;
    }

    fn part(&mut self, of: usize, number: usize) -> usize {
        let next = self.places.len();
        let part = *self.places[of].parts.entry(number).or_insert(next);
        if part == next {
            self.places.push(Place::default());
        }
        part
    }

    /// What comes next is in this variant.
    pub(super) fn variant(&mut self, index: usize) {
        self.see(("enum", 0));
        self.at = self.part(self.at, index);
    }

    /// A value with parts begins.
    pub(super) fn open(&mut self, parts: Parts) {
        match parts {
            // It has the column of its only part.
            Parts::Fixed(1) => {}
            Parts::Fixed(count) => self.see(("fields", count)),
            Parts::List => self.see(("list", 0)),
            Parts::Map => self.see(("map", 0)),
        }
        self.open.push((self.at, parts, 0));
    }

    /// Its next part begins.
    pub(super) fn next(&mut self) {
        let Some((place, parts, count)) = self.open.last_mut() else { return };
        let of = *place;
        let number = *count;
        *count += 1;
        self.at = match parts {
            Parts::Fixed(1) => of,
            Parts::Fixed(_) => self.part(of, number),
            Parts::List => self.part(of, 0),
            Parts::Map => self.part(of, number % 2),
        };
    }

    /// It ends.
    pub(super) fn close(&mut self) {
        if let Some((place, ..)) = self.open.pop() {
            self.at = place;
        }
    }
}
