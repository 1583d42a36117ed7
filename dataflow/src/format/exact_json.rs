//! Keeps JSON from rounding a `rust_decimal::Decimal`. serde_json passes each fraction through a float, and
//! `rust_decimal` cuts digits that it cannot hold.

use std::any::type_name;
use std::collections::BTreeMap;
use std::ops::Range;

use serde::de::DeserializeOwned;
use tidemill_types::{DecimalText, Shape};

/// Tells whether a word may be a number that a float or a `Decimal` rounds. Dates and integers of 64 bits are not.
#[inline]
fn is_suspect(word: &[u8]) -> bool {
    word.len() > 18
        || word.len() > 15 && word.contains(&b'.')
        || word.len() > 3 && word.windows(3).any(|part| matches!(part, [b'0'..=b'9', b'e' | b'E', b'-']))
}

/// Tells whether a type has a `Decimal`, or hides its fields as tagged enums and flattened structs do.
pub(super) fn may_have_decimals<T: DeserializeOwned>() -> bool {
    let is_candidate = |shape: &Shape| matches!(shape, Shape::Decimal | Shape::Any | Shape::Flattened);
    // A type's own `Deserialize` may panic on the probe's samples.
    let has_candidate = || Shape::of::<T>().find(&is_candidate).is_some();
    !type_name::<T>().starts_with("serde_json::") && std::panic::catch_unwind(has_candidate).unwrap_or(true)
}

/// Returns the document with quotes around the long numbers that reach a `Decimal`, or `None` if it has none.
#[inline]
pub(super) fn with_exact_decimals<T: DeserializeOwned>(json: &[u8]) -> Result<Option<String>, String> {
    let has_suspect = json.split(|byte| !matches!(byte, b'0'..=b'9' | b'.' | b'-' | b'e' | b'E')).any(is_suspect);
    match has_suspect.then(|| str::from_utf8(json)) {
        Some(Ok(json)) => quote::<T>(json),
        Some(Err(_)) | None => Ok(None),
    }
}

fn quote<T: DeserializeOwned>(json: &str) -> Result<Option<String>, String> {
    let (mut exact, mut done, mut key, mut reaches) = (String::new(), 0, "", BTreeMap::new());
    for place in scalars(json) {
        let (token, text) = (&json[place.clone()], json[place.clone()].trim_matches('"'));
        if json[place.end..].trim_start().starts_with(':') {
            key = token;
            continue;
        }
        if !is_suspect(text.as_bytes()) || !text.starts_with(|first| matches!(first, '-' | '0'..='9')) {
            continue;
        }
        let (fits, is_number) = (DecimalText::check_rust_decimal(text), token == text);
        if fits.is_ok() && (!is_number || DecimalText::parse(text).is_none() || DecimalText::is_shortest_float(text)) {
            continue;
        }
        // Only the error for another value tells the type at this place. One trial for each key bounds the work.
        let is_decimal = *reaches.entry(key).or_insert_with(|| {
            let trial = [&json[..place.start], "true", &json[place.end..]].concat();
            serde_json::from_str::<T>(&trial).is_err_and(|error| error.to_string().contains("expected a Decimal"))
        });
        if is_decimal {
            fits.map_err(|error| error.to_string())?;
            exact.extend([&json[done..place.start], "\"", text, "\""]);
            done = place.end;
        }
    }
    Ok((done > 0).then(|| exact + &json[done..]))
}

/// Returns the places of the strings, numbers and keywords in a document.
fn scalars(json: &str) -> impl Iterator<Item = Range<usize>> {
    let (bytes, mut end) = (json.as_bytes(), 0);
    let is_between = |byte: &u8| b"{}[],: \t\r\n".contains(byte);
    std::iter::from_fn(move || {
        let start = end + bytes[end..].iter().position(|byte| !is_between(byte))?;
        let mut is_escaped = false;
        let is_closing = |byte: &u8| {
            let was_escaped = std::mem::take(&mut is_escaped);
            is_escaped = *byte == b'\\' && !was_escaped;
            *byte == b'"' && !was_escaped
        };
        end = match bytes[start] {
            b'"' => start + 2 + bytes[start + 1..].iter().position(is_closing)?,
            _ => bytes[start..].iter().position(is_between).map_or(bytes.len(), |length| start + length),
        };
        Some(start..end)
    })
}
