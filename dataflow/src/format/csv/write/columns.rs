//! Derives a CSV header from a record, and checks later records against it.

use std::fmt::Write;

use serde::Serialize;

use crate::format::flatten::{Error, FlatteningSerializer, Row};

/// A field's dotted path within its record. Unnamed elements are numbered from 1, and a scalar record is named `value`.
#[derive(Debug, Clone, Default)]
struct FieldPath {
    name: String,
    /// For each open compound value: the length of its path, and the number of elements started.
    open: Vec<(usize, usize)>,
}

impl FieldPath {
    fn part(&mut self, name: Option<&str>) {
        let Some((above, count)) = self.open.last_mut() else { return };
        *count += 1;
        self.name.truncate(*above);
        if *above > 0 {
            self.name.push('.');
        }
        match name {
            Some(name) => self.name.push_str(name),
            // Writing to a string does not fail.
            None => write!(self.name, "{count}").unwrap_or_default(),
        }
    }

    fn close(&mut self) {
        let above = self.open.pop().map_or(0, |(above, _)| above);
        self.name.truncate(above);
    }

    fn name(&self) -> &str {
        if self.name.is_empty() { "value" } else { &self.name }
    }
}

/// The header's column names, against which each record is checked.
#[derive(Debug, Clone, Default)]
pub(super) struct HeaderColumns {
    pub(super) names: Vec<String>,
    /// Fields seen so far in the current record.
    count: usize,
    place: FieldPath,
}

impl HeaderColumns {
    pub(super) fn of(record: &impl Serialize) -> Result<Self, Error> {
        let mut fields = FlatteningSerializer(ColumnNamer(Self::default()));
        record.serialize(&mut fields)?;
        Ok(fields.0.0)
    }

    pub(super) fn begin_record(&mut self) {
        self.count = 0;
        self.place.name.clear();
        self.place.open.clear();
    }

    pub(super) fn open(&mut self) {
        self.place.open.push((self.place.name.len(), 0));
    }

    pub(super) fn part(&mut self, name: Option<&str>) {
        self.place.part(name);
    }

    pub(super) fn close(&mut self) {
        self.place.close();
    }

    /// Checks that the next field matches the next column.
    pub(super) fn check_field(&mut self) -> Result<(), Error> {
        let found = self.place.name();
        let wanted = self.names.get(self.count);
        if wanted.is_none_or(|wanted| wanted != found) {
            return Err(other(Some(found), wanted));
        }
        self.count += 1;
        Ok(())
    }

    pub(super) fn check_end(&self) -> Result<(), Error> {
        let missing = self.names.get(self.count);
        missing.map_or(Ok(()), |missing| Err(other(None, Some(missing))))
    }
}

#[cold]
fn other(found: Option<&str>, wanted: Option<&String>) -> Error {
    let found = found.map_or_else(|| "ends".to_owned(), |found| format!("has {found:?}"));
    let wanted = wanted.map_or_else(|| "ends".to_owned(), |wanted| format!("has {wanted:?}"));
    Error(format!(
        "a record {found} where the header {wanted}; below a header all records need the same fields: map them to a struct \
         of primitives, or leave out header(true)"
    ))
}

struct ColumnNamer(HeaderColumns);

impl Row for ColumnNamer {
    fn text(&mut self, _text: &[u8]) -> Result<(), Error> {
        let name = self.0.place.name().to_owned();
        self.0.names.push(name);
        Ok(())
    }

    fn value(&mut self, value: &[u8]) -> Result<(), Error> {
        self.text(value)
    }

    fn open(&mut self) {
        self.0.open();
    }

    fn part(&mut self, name: Option<&str>) {
        self.0.part(name);
    }

    fn close(&mut self) {
        self.0.close();
    }
    fn names_keys(&self) -> bool {
        true
    }
}
