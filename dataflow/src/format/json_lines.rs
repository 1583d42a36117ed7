//! The JSON Lines format.

use std::io::Write;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::exact_json::{may_have_decimals, with_exact_decimals};
use super::{BadLine, LineDecoder, LineFormat, quick_json, text};
use crate::format::Format;

/// Maximum length of invalid JSON in error messages.
const SHOWN_CHARS: usize = 20;

/// Records as JSON values, one per line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct JsonLines;

impl<T: DeserializeOwned> LineFormat<T> for JsonLines {
    type Decoder = JsonDecoder;

    fn decoder(&self) -> JsonDecoder {
        JsonDecoder { has_decimals: may_have_decimals::<T>() }
    }
}

/// Decodes JSON lines.
#[derive(Debug, Clone, Copy)]
pub struct JsonDecoder {
    has_decimals: bool,
}

impl<T: DeserializeOwned> LineDecoder<T> for JsonDecoder {
    fn decode(&mut self, line: &[u8]) -> Result<Option<T>, BadLine> {
        let line = text(line)?;
        if line.trim_ascii().is_empty() {
            return Ok(None);
        }
        let exact = if self.has_decimals { with_exact_decimals::<T>(line.as_bytes()) } else { Ok(None) };
        let exact = exact.map_err(|reason| BadLine::new(None, reason))?;
        let line = exact.as_deref().unwrap_or(line);
        quick_json::from_str(line).map(Some).map_err(|error| bad_line(line, &error))
    }
}

impl<T: Serialize> Format<T> for JsonLines {
    fn write(&mut self, record: &T, text: &mut Vec<u8>) -> Result<(), String> {
        serde_json::to_writer(&mut *text, record).map_err(|error| error.to_string())?;
        writeln!(text).map_err(|error| error.to_string())
    }
}

#[cold]
fn bad_line(line: &str, error: &serde_json::Error) -> BadLine {
    let reason = error.to_string();
    // A record is one line, so the parser's line number is meaningless.
    let mut reason = reason.replace(" at line 1 column ", " at column ");
    if error.is_eof() {
        reason += "; each line must hold a whole JSON value";
    } else if error.is_syntax() {
        let place = line.get(error.column().saturating_sub(1)..).unwrap_or_default();
        let shown: String = place.chars().take(SHOWN_CHARS).collect();
        reason = format!("{reason}: {shown:?}");
    }
    let field = if error.is_data() { last_key(&line.as_bytes()[..error.column().min(line.len())]) } else { None };
    BadLine::new(field, reason)
}

/// Returns the last key in a JSON prefix, unless an object closed after it.
fn last_key(json: &[u8]) -> Option<String> {
    let mut key = None;
    let mut string = None;
    let mut begin = None;
    let mut escaped = false;
    for (index, &byte) in json.iter().enumerate() {
        match (begin, byte) {
            (Some(_), _) if escaped => escaped = false,
            (Some(_), b'\\') => escaped = true,
            (Some(start), b'"') => {
                string = Some(&json[start..=index]);
                begin = None;
            }
            (None, b'"') => begin = Some(index),
            (None, b':') => key = string,
            // An error after a closing brace belongs to no field of that object.
            (None, b'}') => key = None,
            (Some(_) | None, _) => {}
        }
    }
    key.map(|key| String::from_utf8_lossy(key).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde::Deserialize;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Person {
        name: String,
        age: u8,
    }

    fn decode(line: &str) -> Result<Option<Person>, String> {
        let described = |bad: BadLine| format!("{}: {}", bad.field.unwrap_or_default(), bad.reason);
        JsonDecoder { has_decimals: false }.decode(line.as_bytes()).map_err(described)
    }

    #[test]
    fn record_round_trips_through_a_json_line() {
        let ann = Person { name: "A\n\"n".into(), age: 3 };
        let mut text = Vec::new();
        JsonLines.write(&ann, &mut text).unwrap();
        assert_eq!(text.iter().filter(|byte| **byte == b'\n').count(), 1);
        assert_eq!(decode(std::str::from_utf8(&text).unwrap()), Ok(Some(ann)));
        assert_eq!(decode("  "), Ok(None));
    }

    #[test]
    fn an_error_names_the_field() {
        let error = decode(r#"{"name": "a \" : b", "age": "old"}"#).unwrap_err();
        assert!(error.starts_with("\"age\": invalid type"), "{error}");
        let error = decode(r#"{"name": "x", "age": 300}"#).unwrap_err();
        assert!(error.starts_with("\"age\": invalid value"), "{error}");
        let error = decode(r#"{"name": "x"}"#).unwrap_err();
        assert!(error.starts_with(": missing field `age`"), "{error}");
    }

    #[test]
    fn a_truncated_line_is_an_error() {
        let line = r#"{"name": "x", "age": 3}"#;
        for length in 1..line.len() {
            assert!(decode(&line[..length]).is_err(), "{length}");
        }
    }
}
