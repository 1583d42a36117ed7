//! The form of a row between its staging and its writing. Checkpoints and savepoints store it.
//!
//! A staged row is a letter for its action, a JSON object and a zero byte.

use serde::Serialize;
use tidemill::{UserError, permanent};
use tidemill_types::{Value, to_value};

/// Stands for `Some` of JSON's null. A plain `null` is SQL's `NULL`.
pub(super) const JSON_NULL: &str = r#"{"$tidemill::null":0}"#;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum RowAction {
    Write = b'+',
    Delete = b'-',
    /// The row before the next row's update. It is deleted if its key differs.
    Replace = b'<',
    Truncate = b'!',
}

pub(super) fn stage(action: RowAction, record: &impl Serialize, staged: &mut Vec<u8>) -> Result<(), UserError> {
    let unfit = |error: &dyn std::fmt::Display| permanent(format!("cannot turn a record into a row: {error}"));
    let (value, start) = (to_value(record).map_err(|error| unfit(&error))?, staged.len());
    staged.push(action as u8);
    write(&value, 0, staged).map_err(|error| {
        staged.truncate(start);
        unfit(&error)
    })?;
    staged.push(0);
    Ok(())
}

/// Splits staged bytes into each row's action and JSON.
pub(super) fn rows(staged: &[u8]) -> Result<Vec<(RowAction, &str)>, UserError> {
    let row = |text| {
        let (letter, json) = str::split_at_checked(text, 1)?;
        let all = [RowAction::Write, RowAction::Delete, RowAction::Replace, RowAction::Truncate];
        Some((all.into_iter().find(|action| [*action as u8] == letter.as_bytes())?, json))
    };
    let rows = str::from_utf8(staged).ok().and_then(|text| text.split_terminator('\0').map(row).collect());
    rows.ok_or_else(|| {
        permanent(
            "cannot read staged rows: another sink or a later release wrote them; restore with that sink and release",
        )
    })
}

/// Writes JSON as serde_json does, but retains floats that are not finite, and a field's `Some` of null.
fn write(value: &Value<'_>, depth: usize, out: &mut Vec<u8>) -> Result<(), UserError> {
    match value {
        Value::SomeNull if depth == 1 => out.extend_from_slice(JSON_NULL.as_bytes()),
        Value::Null | Value::SomeNull | Value::Skipped => out.extend_from_slice(b"null"),
        Value::Bool(flag) => serde_json::to_writer(out, flag)?,
        Value::Int(number) => serde_json::to_writer(out, number)?,
        Value::Float(number) if number.is_finite() => serde_json::to_writer(out, number)?,
        Value::Double(number) if number.is_finite() => serde_json::to_writer(out, number)?,
        Value::Float(number) => serde_json::to_writer(out, &number.to_string())?,
        Value::Double(number) => serde_json::to_writer(out, &number.to_string())?,
        Value::Text(text) => serde_json::to_writer(out, text)?,
        Value::Variant(name, None) => serde_json::to_writer(out, name)?,
        Value::Decimal(digits) => out.extend_from_slice(digits.as_bytes()),
        Value::Bytes(bytes) => serde_json::to_writer(out, bytes)?,
        // `RawValue`, and numbers of any size.
        Value::Struct(name, fields) if name.starts_with("$serde_json::") => match &fields[..] {
            [(_, Value::Text(json))] if json == "null" => write(&Value::SomeNull, depth, out)?,
            [(_, Value::Text(json))] => out.extend_from_slice(json.as_bytes()),
            _ => return Err(format!("{name} has an unknown form").into()),
        },
        Value::List(items) => join(*b"[]", items, out, |item, out| write(item, depth + 1, out))?,
        Value::Struct(_, fields) => {
            let given = fields.iter().filter(|(_, value)| *value != Value::Skipped);
            join(*b"{}", given, out, |(name, value), out| entry(name, value, depth, out))?;
        }
        Value::Variant(name, Some(value)) => join(*b"{}", [value], out, |value, out| entry(name, value, depth, out))?,
        Value::Map(entries) => {
            join(*b"{}", entries, out, |(key, value), out| entry(&key_text(key)?, value, depth, out))?
        }
        Value::Uuid(_)
        | Value::Date(_)
        | Value::Time(..)
        | Value::Timestamp { .. }
        | Value::Row(..)
        | Value::Branch(..)
        | Value::Unreadable(_) => return Err(format!("{} is not a serde value", value.describe()).into()),
    }
    Ok(())
}

fn key_text(key: &Value<'_>) -> Result<String, UserError> {
    let mut json = Vec::new();
    write(key, 2, &mut json)?;
    match json.first() {
        Some(b'"') => Ok(serde_json::from_slice(&json)?),
        Some(b'{' | b'[' | b'n') | None => Err(format!("{} cannot be a key in JSON", key.describe()).into()),
        Some(_) => Ok(String::from_utf8(json)?),
    }
}

fn entry(name: &str, value: &Value<'_>, depth: usize, out: &mut Vec<u8>) -> Result<(), UserError> {
    serde_json::to_writer(&mut *out, name)?;
    out.push(b':');
    write(value, depth + 1, out)
}

fn join<T>(
    [open, close]: [u8; 2],
    items: impl IntoIterator<Item = T>,
    out: &mut Vec<u8>,
    write: impl Fn(T, &mut Vec<u8>) -> Result<(), UserError>,
) -> Result<(), UserError> {
    out.push(open);
    for (index, item) in items.into_iter().enumerate() {
        out.extend((index > 0).then_some(b','));
        write(item, out)?;
    }
    out.push(close);
    Ok(())
}
