//! Warns of the large values that Debezium has left out of a row, because an update has not changed them.
//!
//! Debezium sends a placeholder for most such values, which shows in any row. For some arrays it sends NULL, which is
//! suspect only if the column is an array and the row may be Debezium's update. A column is an array if its declaration
//! or a schema says so, or once it has held one. A flattened row is Debezium's if its schema is named `Value`, or if it
//! has a field that the flattening adds. Such a field may also tell that the row is no update.

use std::collections::BTreeSet;
use std::io::Write;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Once, PoisonError};

use tidemill::Data;
use tidemill_types::{Schema, Shape, Type, Value};

use super::reader::{FURTHER_PLACEHOLDERS, PLACEHOLDER, is_placeholder, members};
use super::{DebeziumType, assumed_type, json};

/// The beginnings of the placeholder's forms in a text, behind any brackets and quotes. The last is an array of integers.
const SPELLINGS: [&str; 4] = [
    PLACEHOLDER,
    FURTHER_PLACEHOLDERS[0].split_at(PLACEHOLDER.len()).0,
    FURTHER_PLACEHOLDERS[2].split_at(PLACEHOLDER.len()).0,
    "95,95,100,101,98,101,122,105,117",
];
/// The usual fields that `ExtractNewRecordState` adds on request.
const ADDED_FIELDS: [&str; 8] =
    ["__op", "__deleted", "__lsn", "__ts_ms", "__table", "__db", "__source_ts_ms", "__source_table"];
const FLATTENED: &str = "a flattened row";

/// The columns that a job reads, each with the warnings that it has drawn. Clones share both.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct DebeziumOmissions {
    columns: Arc<[WatchedColumn]>,
}

#[derive(Debug)]
struct WatchedColumn {
    /// An empty name stands for all columns.
    name: String,
    is_array: AtomicBool,
    placeholder: Once,
    null_array: Once,
}

/// Gives a warning once in a process, although each split may have its own columns.
fn warn(text: String) {
    static GIVEN: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    if GIVEN.lock().unwrap_or_else(PoisonError::into_inner).insert(text.clone()) {
        // A closed log must not fail the job.
        drop(writeln!(std::io::stderr(), "warning: {text}; give the table REPLICA IDENTITY FULL"));
    }
}

impl WatchedColumn {
    #[cold]
    fn warn_of_placeholder(&self, name: &str) {
        self.placeholder
            .call_once(|| warn(format!("{name} has Debezium's placeholder instead of an unchanged large value")));
    }

    #[cold]
    fn warn_of_null(&self, place: &str) {
        let reason = "Debezium also sends NULL for an unchanged large array of PostgreSQL";
        self.null_array.call_once(|| warn(format!("{} is NULL in {place}, but {reason}", self.name)));
    }

    /// Writes only once, because all subtasks read this cache line.
    #[inline]
    fn expect_array(&self) {
        if !self.is_array.load(Ordering::Relaxed) {
            self.is_array.store(true, Ordering::Relaxed);
        }
    }

    #[inline]
    fn doubts_null(&self) -> bool {
        self.is_array.load(Ordering::Relaxed) && !self.null_array.is_completed()
    }
}

/// Returns whether a flattened row may be Debezium's update. `field` returns an added field's text if the row has it.
fn may_be_update<'a>(has_value_schema: bool, field: impl Fn(&str) -> Option<&'a str>) -> bool {
    (has_value_schema || ADDED_FIELDS.iter().any(|name| field(name).is_some()))
        && field("__op").is_none_or(|op| op == "u")
        && field("__deleted") != Some("true")
}

fn member<'v, 'a>(row: &'v Value<'a>, name: &str) -> Option<&'v Value<'a>> {
    members(row).find(|(own, _)| own.eq_ignore_ascii_case(name)).map(|(_, value)| value)
}

/// Finds a field in JSON without parsing it. Returns its text, which is empty for another kind of value.
fn text_of_field<'a>(json: &'a str, name: &str) -> Option<&'a str> {
    json.match_indices(name).find_map(|(at, _)| {
        let rest = json[at + name.len()..].strip_prefix('"').filter(|_| json[..at].ends_with('"'))?;
        let value = rest.trim_start().strip_prefix(':')?.trim_start();
        Some(value.strip_prefix('"').and_then(|text| text.split('"').next()).unwrap_or_default())
    })
}

impl DebeziumOmissions {
    /// Takes each column's name, and whether it is declared as an array.
    pub fn new<'a>(columns: impl IntoIterator<Item = (&'a str, bool)>) -> Self {
        let column = |(name, is_array): (&str, bool)| WatchedColumn {
            name: name.to_owned(),
            is_array: is_array.into(),
            placeholder: Once::new(),
            null_array: Once::new(),
        };
        Self { columns: columns.into_iter().map(column).collect() }
    }

    /// Watches the fields of a record's type, or all columns if the type names none.
    pub(crate) fn of<T: Data>() -> Self {
        let shape = Shape::of::<T>();
        let Some(fields) = shape.fields() else { return Self::new([("", false)]) };
        Self::new(fields.iter().flat_map(|field| {
            let is_list = matches!(field.shape.required(), Shape::List(_));
            let is_array = is_list && assumed_type(&field.shape) != DebeziumType::Bytes;
            field.names.iter().map(move |name| (&**name, is_array))
        }))
    }

    /// Notes that a column is an array, whatever its declaration says.
    pub(super) fn expect_array(&self, name: &str) {
        for column in self.columns.iter().filter(|column| column.name.eq_ignore_ascii_case(name)) {
            column.expect_array();
        }
    }

    /// Notes the arrays among the fields of an Avro record.
    pub(crate) fn with_arrays_of(self, schema: &Schema) -> Self {
        let is_list = |of: &usize| matches!(schema.types[*of], Type::List(_));
        if let Type::Record(names, fields) = &schema.types[schema.root] {
            for (at, field) in fields.iter().enumerate() {
                if matches!(&schema.types[field.of], Type::Union(branches) if branches.iter().any(is_list)) {
                    self.expect_array(names.name(at));
                }
            }
        }
        self
    }

    /// Notes the columns that hold an array in a row, and warns of its placeholders.
    pub(super) fn note_values(&self, row: &Value<'_>) {
        match row {
            _ if self.columns.is_empty() => {}
            Value::Row(names, values) => {
                for (at, value) in values.iter().enumerate() {
                    self.note_value(|| names.name(at), value);
                }
            }
            _ => {
                for (name, value) in members(row) {
                    self.note_value(|| name, value);
                }
            }
        }
    }

    #[inline]
    fn note_value<'a>(&self, name: impl Fn() -> &'a str, value: &Value<'_>) {
        if matches!(value, Value::List(_)) {
            self.expect_array(name());
        }
        let is_watched = |column: &&WatchedColumn| column.name.is_empty() || column.name.eq_ignore_ascii_case(name());
        if is_placeholder(value)
            && let Some(column) = self.columns.iter().find(is_watched)
        {
            column.warn_of_placeholder(name());
        }
    }

    fn null_arrays<'s>(&'s self, row: &'s Value<'s>) -> impl Iterator<Item = &'s WatchedColumn> {
        self.columns
            .iter()
            .filter(|column| column.doubts_null() && matches!(member(row, &column.name), Some(Value::Null)))
    }

    /// Warns of the arrays that are NULL in the new row of an update that lacks its old row.
    pub fn note_update(&self, row: &Value<'_>) {
        for column in self.null_arrays(row) {
            column.warn_of_null("an update without its old row");
        }
    }

    /// Warns of the placeholders and the suspect NULLs of a record that may be a flattened row.
    pub fn note_record(&self, row: &Value<'_>) {
        self.note_flattened(row, matches!(row, Value::Row(names, _) if names.record == "Value"));
    }

    pub(super) fn note_flattened(&self, row: &Value<'_>, has_value_schema: bool) {
        self.note_values(row);
        let field =
            |name: &str| member(row, name).map(|value| if let Value::Text(text) = value { &**text } else { "" });
        for column in self.null_arrays(row) {
            if !may_be_update(has_value_schema, field) {
                return;
            }
            column.warn_of_null(FLATTENED);
        }
    }

    /// Does what [`Self::note_record`] does for a message in JSON, which it parses only if its text is suspect.
    pub(crate) fn note_json(&self, bytes: &[u8]) {
        let Ok(text) = std::str::from_utf8(bytes) else { return };
        let may_be_flattened = || text.contains("\"__") && may_be_update(false, |name| text_of_field(text, name));
        let is_suspect = SPELLINGS.iter().any(|spelling| text.contains(spelling))
            || self.columns.iter().any(WatchedColumn::doubts_null) && text.contains("null") && may_be_flattened();
        if is_suspect && let Ok(row) = serde_json::from_str(text).and_then(|json| json::value(json, 0)) {
            self.note_record(&row);
        }
    }

    /// Examines the text of the column at `index`, which may be an array or an object in JSON.
    #[inline]
    pub fn note_text(&self, index: usize, text: &[u8]) {
        let column = &self.columns[index];
        let mut rest = text;
        while let [bracket @ (b'[' | b'{' | b'"'), inner @ ..] = rest {
            if *bracket == b'[' && rest.len() == text.len() {
                column.expect_array();
            }
            rest = inner;
        }
        if SPELLINGS.iter().any(|spelling| rest.starts_with(spelling.as_bytes())) {
            column.warn_of_placeholder(&column.name);
        }
    }

    /// Examines a message in JSON in which the column at `index` is NULL.
    #[inline]
    pub fn note_null(&self, index: usize, json: &[u8]) {
        let column = &self.columns[index];
        if column.doubts_null()
            && let Ok(json) = std::str::from_utf8(json)
            && json.contains("\"__")
            && may_be_update(false, |name| text_of_field(json, name))
        {
            column.warn_of_null(FLATTENED);
        }
    }
}
