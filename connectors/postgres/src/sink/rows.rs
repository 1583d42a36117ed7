//! Staged rows, and the statements that apply them. The server converts JSON to the columns' types.
//!
//! A staged row is `+` (write) or `-` (delete), a JSON object and a zero byte. Checkpoints and savepoints store it.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use postgres::Transaction;
use postgres::types::Type;
use serde::Serialize;
use serde_json::value::{RawValue, to_raw_value};
use tidemill::{UserError, permanent};

use crate::table::{Table, list};

pub(super) fn stage(record: &impl Serialize, deletes: bool, staged: &mut Vec<u8>) -> Result<(), UserError> {
    staged.push(if deletes { b'-' } else { b'+' });
    serde_json::to_writer(&mut *staged, record)
        .map_err(|error| permanent(format!("turn a record into a row: {error}")))?;
    staged.push(0);
    Ok(())
}

pub(super) struct Row<'a> {
    pub(super) json: Cow<'a, str>,
    deletes: bool,
}

/// Reads staged rows, and returns them with the columns that they name.
pub(super) fn parse<'a>(staged: &'a [u8], table: &Table) -> Result<(Vec<Row<'a>>, BTreeSet<String>), UserError> {
    let (mut rows, mut named) = (Vec::new(), BTreeSet::new());
    for text in str::from_utf8(staged)?.split_terminator('\0') {
        let mut json = Cow::from(text.get(1..).unwrap_or_default());
        let mut fields: BTreeMap<String, Box<RawValue>> = serde_json::from_str(&json).map_err(|error| {
            permanent(format!(
                "write to table {}: {error}; use a struct whose fields are named like columns",
                table.name
            ))
        })?;
        // JSON has bytes as a list of numbers, whose text the server would store.
        for column in table.columns.iter().filter(|column| column.type_oid == Type::BYTEA.oid()) {
            if let Some(value) = fields.get_mut(&column.name)
                && let Ok(bytes) = serde_json::from_str::<Vec<u8>>(value.get())
            {
                *value = to_raw_value(&format!("\\x{}", hex::encode(bytes)))?;
                json = serde_json::to_string(&fields)?.into();
            }
        }
        named.extend(fields.into_keys());
        rows.push(Row { json, deletes: text.starts_with('-') });
    }
    if let Some(field) = named.iter().find(|name| table.columns.iter().all(|column| column.name != **name)) {
        let advice = "add the column, or use #[serde(rename)]";
        return Err(permanent(format!("table {} has no writable column {field:?}; {advice}", table.name)));
    }
    Ok((rows, named))
}

pub(super) struct Statements {
    /// `None` unless rows are upserted.
    delete: Option<String>,
    insert: String,
}

impl Statements {
    pub(super) fn new(table: &Table, named: &BTreeSet<String>, upserts: bool) -> Result<Self, UserError> {
        let (name, columns, values) = (&table.name, list("", named), list("r.", named));
        let rows = format!(
            "unnest($1::text[], $2::bool[]) WITH ORDINALITY AS s(line, deletes, place),
             json_populate_record(NULL::{name}, s.line::json) AS r"
        );
        if !upserts {
            let insert = format!("INSERT INTO {name} ({columns}) SELECT {values} FROM {rows} ORDER BY s.place");
            return Ok(Self { delete: None, insert });
        }
        if table.key.is_empty() || table.key.iter().any(|column| !named.contains(&column.name)) {
            let advice = "give the table a primary key, and the record a field for each of its columns";
            return Err(permanent(format!("upsert into table {name}: the key is missing; {advice}")));
        }
        let (key, new_key, old_key) = (table.key_list(""), table.key_list("r."), table.key_list("t."));
        let last = format!(
            "(SELECT DISTINCT ON ({new_key}) {values}, s.deletes AS tidemill_deletes FROM {rows}
              ORDER BY {new_key}, s.place DESC) AS r"
        );
        let delete =
            format!("DELETE FROM {name} AS t USING {last} WHERE tidemill_deletes AND ({old_key}) = ({new_key})");
        let insert = format!(
            "INSERT INTO {name} ({columns}) SELECT {values} FROM {last} WHERE NOT tidemill_deletes
             ON CONFLICT ({key}) DO UPDATE SET ({columns}) = ROW({})",
            list("excluded.", named)
        );
        Ok(Self { delete: Some(delete), insert })
    }

    pub(super) fn apply(&self, transaction: &mut Transaction<'_>, rows: &[Row<'_>]) -> Result<(), postgres::Error> {
        let (lines, deletes): (Vec<&str>, Vec<bool>) = rows.iter().map(|row| (&*row.json, row.deletes)).unzip();
        for statement in self.delete.iter().filter(|_| deletes.contains(&true)).chain([&self.insert]) {
            transaction.execute(statement, &[&lines, &deletes])?;
        }
        Ok(())
    }
}
