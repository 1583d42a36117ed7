//! Reads a file of options: TOML, or Flink's YAML.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use tidemill_model::config::{self, Configuration, Scope};
use yaml_rust2::{Yaml, YamlLoader};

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
    let mut repeated = Vec::new();
    let pairs =
        file.map(|path| read(path, &mut repeated).map_err(|reason| Error::File { path: path.to_owned(), reason }));
    let pairs = pairs.transpose()?.unwrap_or_default();
    let mut configuration = Configuration::parse(scope, pairs, overrides).map_err(Error::Options)?;
    repeated.iter().for_each(|key| configuration.warn_of_repetition(key));
    Ok(configuration)
}

fn read(path: &Path, repeated: &mut Vec<String>) -> Result<Pairs, String> {
    let bytes = std::fs::read(path).map_err(|error| format!("{error}; check --config"))?;
    let text =
        String::from_utf8(bytes).ok().filter(|text| !text.contains('\0')).ok_or("the file is not UTF-8; convert it")?;
    let is_yaml =
        path.extension().is_some_and(|end| end.eq_ignore_ascii_case("yaml") || end.eq_ignore_ascii_case("yml"));
    parse(text.trim_start_matches('\u{feff}'), is_yaml, repeated)
}

/// Adds the keys whose earlier value was replaced to `repeated`.
fn parse(text: &str, is_yaml: bool, repeated: &mut Vec<String>) -> Result<Pairs, String> {
    let mut pairs = Vec::new();
    if is_yaml {
        let documents = match YamlLoader::load_from_str(text) {
            Ok(documents) => documents,
            Err(error) => return flat_pairs(text, repeated).ok_or_else(|| format!("invalid YAML: {error}")),
        };
        for document in documents {
            if matches!(document, Yaml::String(_)) {
                return Err("the file has no `key: value` pairs; put a blank after each key's colon".to_owned());
            }
            flatten_yaml("", document, &mut pairs)?;
        }
    } else {
        let table = text.parse().map_err(|error| format!("{error}a file in YAML needs the ending .yaml"))?;
        flatten_toml("", toml::Value::Table(table), &mut pairs)?;
    }
    Ok(pairs)
}

/// Reads the flat lines of Flink's earlier `flink-conf.yaml`, whose values need no quotes. Its container image appends
/// keys, so the last line of a key counts. Returns `None` if a line has another form.
fn flat_pairs(text: &str, repeated: &mut Vec<String>) -> Option<Pairs> {
    let lines = text.lines().map(|line| line.split_once(" #").map_or(line, |(pair, _)| pair).trim());
    let mut pairs = BTreeMap::new();
    for line in lines.filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let (key, value) = line.split_once(": ").filter(|(key, _)| !key.contains(char::is_whitespace))?;
        let value = value.trim();
        let unquoted = ['"', '\''].iter().find_map(|quote| value.strip_prefix(*quote)?.strip_suffix(*quote));
        if value.starts_with(['[', '{']) || (value.starts_with('"') && value.matches('"').count() == 1) {
            return None;
        }
        let value = unquoted.unwrap_or(value);
        if pairs.insert(key.to_owned(), value.to_owned()).is_some_and(|earlier| earlier != value) {
            repeated.push(key.to_owned());
        }
    }
    Some(pairs.into_iter().collect())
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

fn flatten_yaml(key: &str, value: Yaml, pairs: &mut Pairs) -> Result<(), String> {
    let scalar = |value: Yaml| match value {
        Yaml::String(text) | Yaml::Real(text) => Ok(text),
        Yaml::Integer(number) => Ok(number.to_string()),
        Yaml::Boolean(flag) => Ok(flag.to_string()),
        Yaml::Array(_) | Yaml::Hash(_) | Yaml::Alias(_) | Yaml::Null | Yaml::BadValue => Err(nested(key)),
    };
    if let Yaml::Hash(table) = value {
        return table.into_iter().try_for_each(|(name, value)| flatten_yaml(&child(key, &scalar(name)?), value, pairs));
    }
    // Flink's template has sections whose keys are all commented out.
    if !matches!(value, Yaml::Null | Yaml::BadValue) {
        let values = if let Yaml::Array(values) = value { values } else { vec![value] };
        pairs.push((key.to_owned(), values.into_iter().map(scalar).collect::<Result<Vec<_>, _>>()?.join(",")));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str, is_yaml: bool) -> Result<Pairs, String> {
        super::parse(text, is_yaml, &mut Vec::new())
    }

    #[test]
    fn duplicate_key_with_another_value_is_reported() {
        let mut repeated = Vec::new();
        super::parse("a: 1\nb: 2\na: 3\nb: 2\n", true, &mut repeated).unwrap();
        assert_eq!(repeated, ["a"]);
    }

    #[test]
    fn toml_and_yaml_give_the_same_settings() {
        let toml = "\"a.b\" = \"1 s\"\n[c]\nd = 3\n[c.e]\nf = [\"x:1\", \"y:2\"]\ng = 1.5\n";
        let yaml =
            "# Flink\r\na.b: 1 s\r\nc:\r\n  d: 3\r\n  e:\r\n    f: [\"x:1\", \"y:2\"]\r\n    g: 1.5\r\nempty:\r\n";
        for (text, is_yaml) in [(toml, false), (yaml, true)] {
            let pairs: Vec<String> =
                parse(text, is_yaml).unwrap().iter().map(|(key, value)| format!("{key}={value}")).collect();
            assert_eq!(pairs, ["a.b=1 s", "c.d=3", "c.e.f=x:1,y:2", "c.e.g=1.5"]);
        }
        assert_eq!(parse("# nothing\n", true), Ok(Vec::new()));
        assert!(parse(yaml, false).unwrap_err().contains(".yaml"));
        assert!(parse("a:\n  b: 1\n  b: 2", true).unwrap_err().contains("duplicated key"));
    }

    #[test]
    fn flinks_flat_file_needs_no_quotes_and_may_repeat_keys() {
        let pairs = parse("# Flink\na: 1\nb: -Dx: y # why\n\na: '2'\n", true).unwrap();
        assert_eq!(pairs, [("a", "2"), ("b", "-Dx: y")].map(|(key, value)| (key.to_owned(), value.to_owned())));
        assert_eq!(parse("a: \"x\" y\n b: 1", true).unwrap().len(), 2);
        assert!(parse("a:2", true).unwrap_err().contains("a blank after"));
        assert!(parse("a: 1\nb: \"x", true).unwrap_err().contains("invalid YAML"));
    }
}
