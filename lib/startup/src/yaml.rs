//! Reads YAML whose values are the texts as they were written, so `1.10` and `007` stay what they are.

use std::collections::BTreeSet;
use std::fmt;

use serde::de::{self, Deserialize, DeserializeOwned, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_saphyr::{Error, MessageFormatter, NonFiniteFloatPolicy, Spanned, TagPolicy, UserMessageFormatter};

/// A fault, and the line at which it shows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LineError {
    pub line: u64,
    pub reason: String,
}

impl LineError {
    pub fn at<T>(place: &Spanned<T>, reason: impl Into<String>) -> Self {
        Self { line: place.referenced.line(), reason: reason.into() }
    }
}

/// Reads each document that is not empty.
pub fn documents<T: DeserializeOwned>(source: &str) -> Result<Vec<T>, LineError> {
    let options = serde_saphyr::options! {
        // A hash such as `123e4567` reads as an infinite number.
        non_finite_float_policy: NonFiniteFloatPolicy::PassThrough,
        // Otherwise `!secret word` would lose its beginning.
        tag_policy: TagPolicy::Reject,
    };
    serde_saphyr::from_multiple_with_options(source, options).map_err(|error| LineError {
        line: error.location().map_or(1, |location| location.line()),
        reason: reason(error.original_error()),
    })
}

/// Words an error without an excerpt of the file, which may hold a password.
#[allow(clippy::wildcard_enum_match_arm, reason = "the library has dozens of errors, and words them well enough")]
fn reason(error: &Error) -> String {
    match error {
        Error::SerdeUnknownField { field, expected, .. } => {
            // The spellings with underscores are aliases.
            let keys: Vec<&str> = expected.iter().copied().filter(|key| !key.contains('_')).collect();
            format!("the key {field:?} is unknown; choose from {}", keys.join(", "))
        }
        Error::DuplicateMappingKey { key, .. } => {
            format!("{} is given twice; remove one", key.as_deref().unwrap_or("a key"))
        }
        Error::TagNotAllowed { .. } => "a value begins with an exclamation mark; quote it".to_owned(),
        _ => format!(
            "the YAML is malformed: {}; check the indentation and the blank after each key's colon, quote single \
             values, and fill templates in",
            UserMessageFormatter.format_message(error)
        ),
    }
}

/// A value of any shape: a single one, a list, or pairs with dotted or nested keys.
pub struct Section(Spanned<Shape>);

enum Shape {
    Null,
    /// A number or a switch. The parser has discarded its spelling, which only the source has.
    Literal,
    Text(String),
    List(Vec<Section>),
    Pairs(Vec<(Spanned<String>, Section)>),
}

/// A value with its whole key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// The nested keys, joined by dots. It is empty if the section has no pairs.
    pub key: String,
    pub line: u64,
    pub value: Value,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Value {
    /// Nothing, `~` or `null`.
    Empty,
    Text(String),
    List(Vec<String>),
}

impl Entry {
    pub fn fault(&self, reason: impl Into<String>) -> LineError {
        LineError { line: self.line, reason: reason.into() }
    }
}

impl Section {
    pub fn fault(&self, reason: impl Into<String>) -> LineError {
        LineError::at(&self.0, reason)
    }

    /// Returns the values in their order. `source` is the text from which the section was read.
    pub fn entries(&self, source: &str) -> Result<Vec<Entry>, LineError> {
        let mut entries = Vec::new();
        self.flatten(source, "", self.0.referenced.line(), &mut entries)?;
        let mut keys = BTreeSet::new();
        if let Some(repeated) = entries.iter().find(|entry| !keys.insert(&entry.key)) {
            return Err(repeated.fault(format!("{} is given twice; remove one", repeated.key)));
        }
        Ok(entries)
    }

    fn flatten(&self, source: &str, key: &str, line: u64, entries: &mut Vec<Entry>) -> Result<(), LineError> {
        let value = match &self.0.value {
            Shape::Pairs(pairs) => {
                return pairs.iter().try_for_each(|(name, value)| {
                    let whole = if key.is_empty() { name.value.clone() } else { format!("{key}.{}", name.value) };
                    value.flatten(source, &whole, name.referenced.line(), entries)
                });
            }
            Shape::List(items) => {
                let unusable = "an item of the list has no value, or is no single value; quote it";
                let text = |item: &Self| item.text(source).ok_or_else(|| item.fault(unusable));
                Value::List(items.iter().map(text).collect::<Result<_, _>>()?)
            }
            Shape::Null | Shape::Literal | Shape::Text(_) => self.text(source).map_or(Value::Empty, Value::Text),
        };
        entries.push(Entry { key: key.to_owned(), line, value });
        Ok(())
    }

    /// Returns `None` unless this is a single value.
    fn text(&self, source: &str) -> Option<String> {
        let written = || {
            let span = self.0.defined.span();
            let start = usize::try_from(span.byte_offset()?).ok()?;
            let length = usize::try_from(span.byte_len()?).ok()?;
            source.get(start..start + length).map(str::to_owned)
        };
        match &self.0.value {
            Shape::Text(text) => Some(text.clone()),
            Shape::Literal => written(),
            Shape::Null => written().filter(|word| word == "NULL" || word == "Null"),
            Shape::List(_) | Shape::Pairs(_) => None,
        }
    }
}

impl<'de> Deserialize<'de> for Section {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Spanned::deserialize(deserializer).map(Self)
    }
}

impl<'de> Deserialize<'de> for Shape {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(ShapeVisitor)
    }
}

struct ShapeVisitor;

macro_rules! visit_literals {
    ($($visit:ident($literal:ty)),*) => {$(
        fn $visit<E: de::Error>(self, _: $literal) -> Result<Shape, E> {
            Ok(Shape::Literal)
        }
    )*};
}

impl<'de> Visitor<'de> for ShapeVisitor {
    type Value = Shape;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value, a list or pairs")
    }

    visit_literals!(
        visit_bool(bool),
        visit_i64(i64),
        visit_u64(u64),
        visit_i128(i128),
        visit_u128(u128),
        visit_f64(f64)
    );

    fn visit_unit<E: de::Error>(self) -> Result<Shape, E> {
        Ok(Shape::Null)
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Shape, E> {
        Ok(Shape::Text(text.to_owned()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Shape, A::Error> {
        std::iter::from_fn(|| items.next_element().transpose()).collect::<Result<_, _>>().map(Shape::List)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut pairs: A) -> Result<Shape, A::Error> {
        std::iter::from_fn(|| pairs.next_entry().transpose()).collect::<Result<_, _>>().map(Shape::Pairs)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entries(source: &str) -> Result<Vec<Entry>, LineError> {
        documents::<Section>(source)?[0].entries(source)
    }

    #[test]
    fn numbers_and_switches_keep_their_spelling() {
        let long = "123456789012345678901234567890";
        for word in ["1.10", "007", "no", "True", "-0", "+1", "0x1F", "1_000", "123e4567", ".inf", "NULL", long] {
            let source = format!("# größer\r\nä: {word} # why\r\nb: [{word}, {word}]\r\nc: &c {word}\r\nd: *c");
            let values: Vec<Value> = entries(&source).unwrap().into_iter().map(|entry| entry.value).collect();
            let text = || Value::Text(word.to_owned());
            assert_eq!(values, [text(), Value::List(vec![word.to_owned(); 2]), text(), text()]);
        }
    }

    #[test]
    fn nested_keys_are_joined_and_have_their_lines() {
        let entry = |key: &str, line, value| Entry { key: key.to_owned(), line, value };
        let expected = [
            entry("a.007.c", 3, Value::Text(String::new())),
            entry("a.d", 4, Value::Empty),
            entry("no", 5, Value::Empty),
        ];
        assert_eq!(entries("a:\n  007:\n    c: ''\n  d:\nno: null\n").unwrap(), expected);
    }

    #[test]
    fn fault_has_its_line_and_shows_no_value() {
        for (source, line, cause) in [
            ("a: hunter2\nb: 1\nb: 1", 3, "b is given twice"),
            ("a.b: hunter2\na:\n  b: 2", 3, "a.b is given twice"),
            ("a: 1\nb: !hunter2 c", 2, "exclamation mark"),
            ("a: 1\nb: -Dx: hunter2", 2, "malformed"),
            ("a: hunter2\nb: [1, [2]]", 2, "no single value"),
        ] {
            let error = entries(source).unwrap_err();
            assert!(error.line == line && error.reason.contains(cause), "{source:?}: {error:?}");
            assert!(!error.reason.contains("hunter2"), "{error:?}");
        }
    }
}
