//! Matches staged rows with a table's columns. The server converts JSON to most types; the rest become texts here.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::sync::Arc;

use serde_json::value::RawValue;
use tidemill::{UserError, permanent, remedy};
use tidemill_types::Shape;

use super::exact::{alteration, with_zones};
use super::staged::{self, JSON_NULL, RowAction};
use crate::table::{Column, ColumnKind, Table};

/// Each named column's index, and its value in JSON.
pub(super) type Values<'a> = BTreeMap<usize, Cow<'a, str>>;

/// A staged row's fields, by name.
type Fields<'a> = BTreeMap<String, &'a RawValue>;

#[derive(Clone)]
pub(super) struct Row<'a> {
    /// Never `Replace`.
    pub(super) action: RowAction,
    pub(super) json: &'a str,
    pub(super) values: Values<'a>,
    /// The JSON of the key's values. Empty unless rows are upserted.
    pub(super) key: Vec<&'a str>,
    /// Whether an update has changed the key to this row's. Another row with that key must not be replaced.
    pub(super) is_moved: bool,
    /// Why the row must not be written. `None` if its values are exact.
    pub(super) refusal: Option<String>,
}

impl Row<'_> {
    /// Tells whether the row is written with NULL in its key. A unique index would take it anew with each update.
    pub(super) fn has_null_key(&self) -> bool {
        self.action == RowAction::Write && self.key.contains(&"null")
    }
}

#[derive(Clone)]
pub(super) struct RowWriteOptions {
    pub(super) shape: Shape,
    pub(super) upserts: bool,
    /// Whether values that the server would alter are refused.
    pub(super) is_exact: bool,
    /// Fields that are no columns.
    pub(super) ignored: Vec<String>,
    /// The fields that the job writes now. `None` if they are unknown.
    pub(super) current_fields: Option<Vec<String>>,
    /// The columns of the unique index by which rows are upserted. Empty for the primary key.
    pub(super) key: Vec<String>,
    /// `None`: a time without a zone is refused, unless the session's zone is UTC.
    pub(super) zone: Option<AddZone>,
}

type AddZone = Arc<dyn Fn(&str) -> Option<String> + Send + Sync>;

/// Tells whether a column's value is given as the text of its type, because JSON's form would be ambiguous.
pub(super) fn is_given_as_text(kind: &ColumnKind) -> bool {
    match kind {
        ColumnKind::Json | ColumnKind::Bytes => true,
        ColumnKind::Array(element, _) => is_given_as_text(element),
        ColumnKind::Bool
        | ColumnKind::Integer
        | ColumnKind::Float
        | ColumnKind::Timestamp
        | ColumnKind::Label
        | ColumnKind::Text => false,
    }
}

impl RowWriteOptions {
    pub(super) fn rows<'a>(&self, staged: &'a [u8], table: &Table) -> Result<Vec<Row<'a>>, UserError> {
        let mut left_out = BTreeSet::new();
        let mut rows: Vec<Row<'a>> = Vec::new();
        for (action, json) in staged::rows(staged)? {
            let mut row = self.row(action, json, table, &mut left_out)?;
            if let Some(before) = rows.pop_if(|before| before.action == RowAction::Replace)
                && before.key != row.key
            {
                rows.push(Row { action: RowAction::Delete, ..before });
                row.is_moved = row.action == RowAction::Write;
            }
            rows.push(row);
        }
        for field in left_out {
            // A closed log must not fail the job.
            let _ = writeln!(
                std::io::stderr(),
                "warning: the checkpoint's rows are written without {field:?}, which neither table {} nor the job has",
                table.name
            );
        }
        Ok(rows)
    }

    /// Decides on a field for which the table has no column. It is left out only if the job no longer writes it.
    fn leave_out(&self, field: &str, action: RowAction, fields: &Fields<'_>, table: &Table) -> Result<(), UserError> {
        let name = &table.name;
        let is_former = |current: &&Vec<String>| !current.iter().any(|own| own.eq_ignore_ascii_case(field));
        let Some(current) = self.current_fields.as_ref().filter(is_former) else {
            let advice = remedy(
                "add the column, or use #[serde(rename)] or PostgresSink::ignore_field",
                "add the column in PostgreSQL, or leave it out of CREATE TABLE",
            );
            return Err(permanent(format!("table {name} has no writable column {field:?}; {advice}")));
        };
        let is_new = |own: &&String| !fields.keys().any(|staged| staged.eq_ignore_ascii_case(own));
        match current.iter().find(is_new).filter(|_| action == RowAction::Write) {
            None => Ok(()),
            Some(new) => Err(permanent(format!(
                "cannot write the checkpoint's rows to table {name}: a row has the lost column {field:?} and lacks \
                 {new:?}, which may be its new name; if it was renamed, use the old name in the table and the job \
                 until these rows are written; otherwise run the job once with neither column"
            ))),
        }
    }

    fn row<'a>(
        &self,
        action: RowAction,
        json: &'a str,
        table: &Table,
        left_out: &mut BTreeSet<String>,
    ) -> Result<Row<'a>, UserError> {
        let (name, mut values, mut refusal) = (&table.name, Values::new(), None);
        if action == RowAction::Truncate {
            return Ok(Row { action, json, values, key: Vec::new(), is_moved: false, refusal });
        }
        let fields: Fields<'a> = serde_json::from_str(json).map_err(|error| {
            permanent(format!(
                "cannot write to table {name}: {error}; use a struct whose fields are named like columns"
            ))
        })?;
        let mut key = vec![None; if self.upserts { table.key.len() } else { 0 }];
        for (field, value) in fields.iter().filter(|(field, _)| !self.ignored.contains(field)) {
            let Some(index) = table.column(field).filter(|index| !values.contains_key(index)) else {
                self.leave_out(field, action, &fields, table)?;
                left_out.insert(field.clone());
                continue;
            };
            let column = &table.columns[index];
            let key_index = table.key.iter().position(|key| key.name == column.name);
            if let Some(part) = key_index.and_then(|index| key.get_mut(index)) {
                *part = Some(value.get());
            }
            // The table computes a generated column itself.
            if column.generated.is_some() {
                continue;
            }
            let shape = if let Shape::Map(_, shape) = &self.shape { Some(&**shape) } else { self.shape.field(field) };
            let zoned = self.zone.as_ref().and_then(|zone| with_zones(value.get(), column, zone.as_ref()));
            if self.is_exact && (action == RowAction::Write || key_index.is_some()) {
                let problem = self.problem(zoned.as_deref().unwrap_or(value.get()), column, table);
                refusal = refusal.or(problem.map(|problem| format!("{field}, as {}, {problem}", column.declared)));
            }
            let zoned = zoned.filter(|zoned| zoned != value.get());
            values.insert(
                index,
                zoned.map_or_else(|| convert(value.get(), &column.kind, shape), |zoned| Ok(zoned.into()))?,
            );
        }
        let key =
            key.into_iter().collect::<Option<Vec<_>>>().filter(|key| !self.upserts || !key.is_empty()).ok_or_else(
                || {
                    let advice = "give the table a primary key, and the record a field for each of its columns";
                    permanent(format!("cannot upsert into table {name}: the key is missing; {advice}"))
                },
            )?;
        if action != RowAction::Write {
            values.retain(|index, _| table.key.iter().any(|key| key.name == table.columns[*index].name));
        }
        Ok(Row { action, json, values, key, is_moved: false, refusal })
    }

    fn problem(&self, json: &str, column: &Column, table: &Table) -> Option<&'static str> {
        if self.shape == Shape::Flattened && column.kind == ColumnKind::Json && json.starts_with('"') {
            return Some("may be a document's text or a JSON string; use a struct without flatten");
        }
        alteration(json, column, table.is_session_utc)
    }
}

fn convert<'a>(json: &'a str, kind: &ColumnKind, shape: Option<&Shape>) -> Result<Cow<'a, str>, UserError> {
    if is_given_as_text(kind) {
        return Ok(serde_json::to_string(&text(json, kind, shape))?.into());
    }
    Ok(if json == JSON_NULL { "null" } else { json }.into())
}

/// Returns the text that the server reads as the value. `None` is `NULL`.
fn text(json: &str, kind: &ColumnKind, shape: Option<&Shape>) -> Option<String> {
    let (shape, string) = (shape.map(Shape::required), || serde_json::from_str::<String>(json).ok());
    let converted = match kind {
        _ if json == "null" => return None,
        ColumnKind::Json if json == JSON_NULL => Some("null".to_owned()),
        _ if json == JSON_NULL => return None,
        // A `String` holds the document's text, as it does in the source. The server refuses a broken one.
        ColumnKind::Json => string().filter(|_| shape == Some(&Shape::Text)),
        ColumnKind::Bytes => {
            serde_json::from_str::<Vec<u8>>(json).map(|bytes| format!("\\x{}", hex::encode(bytes))).ok().or_else(string)
        }
        ColumnKind::Array(element, delimiter) => {
            let inner = if let Some(Shape::List(inner)) = shape { Some(inner.as_ref()) } else { None };
            let quote = |text: String| format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""));
            let one = |item: &&RawValue| text(item.get(), element, inner).map_or("NULL".to_owned(), quote);
            let items = serde_json::from_str::<Vec<&RawValue>>(json).ok();
            let join = |items: Vec<_>| items.iter().map(one).collect::<Vec<_>>().join(&delimiter.to_string());
            items.map(|items| format!("{{{}}}", join(items))).or_else(string)
        }
        ColumnKind::Bool
        | ColumnKind::Integer
        | ColumnKind::Float
        | ColumnKind::Timestamp
        | ColumnKind::Label
        | ColumnKind::Text => string(),
    };
    Some(converted.unwrap_or_else(|| json.to_owned()))
}
