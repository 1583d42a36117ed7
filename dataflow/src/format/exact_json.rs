//! Keeps JSON from rounding a `rust_decimal::Decimal`. serde_json passes each fraction through a float, and
//! `rust_decimal` cuts digits that it cannot hold.

use std::any::type_name;
use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::panic::RefUnwindSafe;

use serde::de::DeserializeOwned;
use tidemill_types::{DecimalText, Shape};

/// serde reads no longer tuples, but a tuple struct may have more fields.
const TUPLE_LENGTH_MAX: usize = 16;

/// Tells whether a word may be a number that a float or a `Decimal` rounds. Dates and integers of 64 bits are not.
#[inline]
fn is_suspect(word: &[u8]) -> bool {
    word.len() > 18
        || word.len() > 15 && word.contains(&b'.')
        || word.len() > 3 && word.windows(3).any(|part| matches!(part, [b'0'..=b'9', b'e' | b'E', b'-']))
}

/// Tells whether a type has a `Decimal`, or hides its fields as tagged enums and flattened structs do.
pub(super) fn may_have_decimals<T: DeserializeOwned>() -> bool {
    !type_name::<T>().starts_with("serde_json::")
        && has_shape::<T>(&|shape| *shape == Shape::Decimal || is_hidden(shape))
}

fn is_hidden(shape: &Shape) -> bool {
    matches!(shape, Shape::Any | Shape::Flattened)
}

fn has_shape<T: DeserializeOwned>(is_wanted: &(impl Fn(&Shape) -> bool + RefUnwindSafe)) -> bool {
    // A type's own `Deserialize` may panic on the probe's samples.
    std::panic::catch_unwind(|| Shape::of::<T>().find(is_wanted).is_some()).unwrap_or(true)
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

/// One step from a document's root to a value.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Step<'a> {
    Key(&'a str),
    Index(usize),
}

/// Only the error for another value tells the type at a place, so each suspect number costs a trial of the document.
///
/// To bound that work, the elements of a list share one answer from the longest tuple's length on. In a tagged enum or
/// a flattened struct, the data decides the fields. Only numbers that stand directly in one list then share an answer.
fn quote<T: DeserializeOwned>(json: &str) -> Result<Option<String>, String> {
    let mut exact = String::new();
    let mut done = 0;
    let mut answers = BTreeMap::new();
    let has_hidden_fields = LazyCell::new(|| has_shape::<T>(&is_hidden));
    let is_long_tuple = |shape: &Shape| matches!(shape, Shape::Tuple(items) if items.len() > TUPLE_LENGTH_MAX);
    let has_long_tuple = LazyCell::new(|| has_shape::<T>(&is_long_tuple));
    let mut path = Vec::new();
    for place in tokens(json) {
        let token = &json[place.clone()];
        let text = token.trim_matches('"');
        let is_key = json[place.end..].trim_start().starts_with(':');
        follow(&mut path, token, is_key);
        if is_key || !is_suspect(text.as_bytes()) || !text.starts_with(|first| matches!(first, '-' | '0'..='9')) {
            continue;
        }
        let fits = DecimalText::check_rust_decimal(text);
        let is_number = token == text;
        if fits.is_ok() && (!is_number || DecimalText::parse(text).is_none() || DecimalText::is_shortest_float(text)) {
            continue;
        }
        let mut shared = path.clone();
        for (level, step) in shared.iter_mut().rev().enumerate() {
            if let Step::Index(index @ TUPLE_LENGTH_MAX..) = step
                && (level == 0 || !*has_hidden_fields)
                && !*has_long_tuple
            {
                *index = TUPLE_LENGTH_MAX;
            }
        }
        let is_decimal = *answers.entry(shared).or_insert_with(|| {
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

/// Updates the path to the current value with the next token.
fn follow<'a>(path: &mut Vec<Step<'a>>, token: &'a str, is_key: bool) {
    match (token, path.last_mut()) {
        ("{", _) => path.push(Step::Key("")),
        ("[", _) => path.push(Step::Index(0)),
        ("}" | "]", _) => drop(path.pop()),
        (",", Some(Step::Index(index))) => *index += 1,
        (_, Some(Step::Key(key))) if is_key => *key = token,
        _ => {}
    }
}

/// Returns the places of the strings, numbers, keywords, brackets and commas in a document.
fn tokens(json: &str) -> impl Iterator<Item = Range<usize>> {
    let bytes = json.as_bytes();
    let mut end = 0;
    let is_between = |byte: &u8| b": \t\r\n".contains(byte);
    let is_sign = |byte: &u8| b"{}[],".contains(byte);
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
            first if is_sign(&first) => start + 1,
            _ => {
                let length = bytes[start..].iter().position(|byte| is_between(byte) || is_sign(byte));
                length.map_or(bytes.len(), |length| start + length)
            }
        };
        Some(start..end)
    })
}

#[cfg(test)]
mod tests {
    use rust_decimal::Decimal;
    use serde::Deserialize;

    use super::*;

    const LONG: &str = "0.12345678901234567891";

    #[derive(Debug, PartialEq, Deserialize)]
    struct Holder<T> {
        v: T,
    }

    /// Reads a document in which `#` stands for a number that a float rounds.
    fn read<T: DeserializeOwned>(json: &str) -> T {
        let json = json.replace('#', LONG);
        let exact = with_exact_decimals::<T>(json.as_bytes()).unwrap();
        serde_json::from_str(exact.as_deref().unwrap_or(&json)).unwrap()
    }

    fn exact() -> Decimal {
        LONG.parse().unwrap()
    }

    fn rounded() -> f64 {
        LONG.parse().unwrap()
    }

    #[test]
    fn fields_of_one_name_keep_their_own_types() {
        #[derive(Debug, PartialEq, Deserialize)]
        struct Pair<A, B> {
            a: Holder<A>,
            b: Holder<B>,
        }
        let json = r#"{"a": {"v": #}, "b": {"v": #}}"#;
        assert_eq!(read::<Pair<f64, Decimal>>(json), Pair { a: Holder { v: rounded() }, b: Holder { v: exact() } });
        assert_eq!(read::<Pair<Decimal, f64>>(json), Pair { a: Holder { v: exact() }, b: Holder { v: rounded() } });
        assert_eq!(read::<Pair<Decimal, serde_json::Value>>(json).b.v, rounded());
    }

    #[test]
    fn tuples_in_a_long_list_keep_their_types() {
        let json = format!("[{}]", ["[#, #]"; 2000].join(","));
        assert_eq!(read::<Vec<(f64, Decimal)>>(&json), [(rounded(), exact()); 2000]);
    }

    #[test]
    fn the_last_fields_of_a_long_tuple_struct_keep_their_types() {
        #[derive(Deserialize)]
        #[expect(dead_code, reason = "the first fields only make the struct long")]
        struct Long(u8, u8, u8, u8, u8, u8, u8, u8, u8, u8, u8, u8, u8, u8, u8, u8, f64, Decimal);
        let long: Long = read(&format!("[{}#, #]", "0, ".repeat(16)));
        assert_eq!((long.16, long.17), (rounded(), exact()));
    }

    #[test]
    fn tags_in_a_long_list_decide_the_types() {
        #[derive(Debug, Clone, PartialEq, Deserialize)]
        #[serde(tag = "kind")]
        enum Item {
            Weight { v: f64 },
            Price { v: Decimal },
        }
        let json = format!(r#"[{}, {{"kind": "Price", "v": #}}]"#, [r#"{"kind": "Weight", "v": #}"#; 40].join(","));
        let mut expected = vec![Item::Weight { v: rounded() }; 40];
        expected.push(Item::Price { v: exact() });
        assert_eq!(read::<Vec<Item>>(&json), expected);
    }
}
