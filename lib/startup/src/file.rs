//! Reads a file of options: TOML, or Flink's YAML.

use std::path::{Path, PathBuf};

use tidemill_model::config::{self, Configuration, Scope};

use crate::text::decode;
use crate::yaml::{self, LineError, Section, Value};

type Pairs = Vec<(String, String)>;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot read configuration {}: {reason}", path.display())]
    File { path: PathBuf, reason: String },
    #[error("cannot read configuration: {0}")]
    Options(config::Error),
}

/// Builds a configuration from a file, if there is one, and `key=value` overrides.
pub fn configuration(scope: Scope, file: Option<&Path>, overrides: &[String]) -> Result<Configuration, Error> {
    let pairs = file.map(|path| read(path).map_err(|reason| Error::File { path: path.to_owned(), reason }));
    Configuration::parse(scope, pairs.transpose()?.unwrap_or_default(), overrides).map_err(Error::Options)
}

fn read(path: &Path) -> Result<Pairs, String> {
    let bytes = std::fs::read(path).map_err(|error| format!("{error}; check --config"))?;
    let is_yaml =
        path.extension().is_some_and(|end| end.eq_ignore_ascii_case("yaml") || end.eq_ignore_ascii_case("yml"));
    parse(&bytes, is_yaml)
}

fn parse(bytes: &[u8], is_yaml: bool) -> Result<Pairs, String> {
    let text = decode(bytes)?;
    if is_yaml {
        return yaml_pairs(&text).map_err(|LineError { line, reason }| format!("line {line}: {reason}"));
    }
    let table = text.parse().map_err(|error| format!("{error}a file in YAML needs the ending .yaml"))?;
    let mut pairs = Vec::new();
    flatten_toml("", toml::Value::Table(table), &mut pairs)?;
    Ok(pairs)
}

fn yaml_pairs(text: &str) -> Result<Pairs, LineError> {
    let mut pairs = Vec::new();
    for document in yaml::documents::<Section>(text)? {
        for entry in document.entries(text)? {
            if entry.key.is_empty() {
                return Err(entry.fault("the file has no `key: value` pairs; put a blank after each key's colon"));
            }
            match entry.value {
                // Flink's template has sections whose keys are all commented out.
                Value::Empty => {}
                Value::Text(value) => pairs.push((entry.key, value)),
                Value::List(values) => pairs.push((entry.key, values.join(","))),
            }
        }
    }
    Ok(pairs)
}

fn child(parent: &str, key: &str) -> String {
    if parent.is_empty() { key.to_owned() } else { format!("{parent}.{key}") }
}

fn nested(key: &str) -> String {
    format!("{key:?} has an unusable value; write `key: value` pairs with a text, a number or a list of them")
}

fn flatten_toml(key: &str, value: toml::Value, pairs: &mut Pairs) -> Result<(), String> {
    let scalar = |value: toml::Value| match value {
        toml::Value::String(text) => Ok(text),
        toml::Value::Integer(number) => Ok(number.to_string()),
        toml::Value::Float(number) => Ok(number.to_string()),
        toml::Value::Boolean(flag) => Ok(flag.to_string()),
        toml::Value::Datetime(time) => Ok(time.to_string()),
        toml::Value::Array(_) | toml::Value::Table(_) => Err(nested(key)),
    };
    if let toml::Value::Table(table) = value {
        return table.into_iter().try_for_each(|(name, value)| flatten_toml(&child(key, &name), value, pairs));
    }
    let values = if let toml::Value::Array(values) = value { values } else { vec![value] };
    pairs.push((key.to_owned(), values.into_iter().map(scalar).collect::<Result<Vec<_>, _>>()?.join(",")));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOML: &str = "\"a.b\" = \"1 s\"\n[c]\nd = 3\n[c.e]\nf = [\"x:1\", \"y:2\"]\ng = 1.5\n";
    const YAML: &str = "# Flink\na.b: 1 s\nc:\n  d: 3\n  e:\n    f: [\"x:1\", \"y:2\"]\n    g: 1.5\nempty:\n";

    fn settings(bytes: &[u8], is_yaml: bool) -> Vec<String> {
        parse(bytes, is_yaml).unwrap().iter().map(|(key, value)| format!("{key}={value}")).collect()
    }

    #[test]
    fn toml_and_yaml_give_the_same_settings_from_any_editor() {
        for (text, is_yaml) in [(TOML, false), (YAML, true)] {
            let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
            for bytes in [
                text.as_bytes().to_vec(),
                text.trim_end().as_bytes().to_vec(),
                text.replace('\n', " \t\n\n").into_bytes(),
                windows.as_bytes().to_vec(),
                windows.encode_utf16().flat_map(u16::to_le_bytes).collect(),
                windows.encode_utf16().flat_map(u16::to_be_bytes).collect(),
            ] {
                assert_eq!(settings(&bytes, is_yaml), ["a.b=1 s", "c.d=3", "c.e.f=x:1,y:2", "c.e.g=1.5"]);
            }
        }
    }

    #[test]
    fn yaml_may_be_empty_or_json() {
        for text in ["", "# nothing\n", "---\n"] {
            assert_eq!(parse(text.as_bytes(), true), Ok(Vec::new()));
        }
        assert_eq!(settings(br#"{"a.b": "1 s", "c": {"d": 3}}"#, true), ["a.b=1 s", "c.d=3"]);
    }

    #[test]
    fn faulty_file_is_refused_with_its_cause() {
        assert!(parse(YAML.as_bytes(), false).unwrap_err().contains(".yaml"));
        for (bytes, cause) in [
            (&b"a:\n  b: 1\n  b: 2"[..], "line 3: b is given twice"),
            (b"a: 1\nb: 2\na: 3\n", "line 3: a is given twice"),
            (b"a: 1\nb: -Dx: y\n", "line 2: the YAML is malformed"),
            (b"a: 1\nb: \"x", "the YAML is malformed"),
            (b"a:2", "a blank after"),
            (b"a: b\xfcro", "not UTF-8"),
        ] {
            let reason = parse(bytes, true).unwrap_err();
            assert!(reason.contains(cause), "{reason}");
        }
    }
}
