//! Parses Avro's schemas. It accepts what writers get wrong without harm, such as hyphens in names.

use std::collections::BTreeMap;

use serde_json::Value as Json;

use super::{Field, Schema, Type};
use crate::{Error, FieldNames, TimeUnit};

/// Bounds the text of a decimal.
const SCALE_MAX: u32 = 1000;

#[derive(Default)]
struct Parser {
    schema: Schema,
    /// Named types by their full names.
    names: BTreeMap<String, usize>,
}

impl Schema {
    /// Parses a schema in JSON. `references` define the names that it uses, each after its own references.
    pub fn avro(text: &str, references: &[String]) -> Result<Self, Error> {
        let mut parser = Parser::default();
        for text in references.iter().map(String::as_str).chain([text]) {
            let json =
                serde_json::from_str(text).map_err(|error| Error::new(format!("the schema is not JSON: {error}")))?;
            parser.schema.root = parser.parse(&json, "")?;
        }
        parser.name_twins();
        Ok(parser.schema)
    }
}

fn lacks(what: &str, json: &Json) -> Error {
    Error::new(format!("the schema lacks {what} in {:.100}", json.to_string()))
}

fn texts(json: &Json) -> impl Iterator<Item = String> {
    json.as_array().into_iter().flatten().filter_map(|text| Some(text.as_str()?.to_owned()))
}

impl Parser {
    /// Gives full names to the branches of a union that share their short name.
    fn name_twins(&mut self) {
        let types = &mut self.schema.types;
        let has_twin = |index: usize, of: &Type| {
            let is_twin =
                |other: &usize| *other != index && types[*other].name().eq_ignore_ascii_case(types[index].name());
            matches!(of, Type::Union(branches) if branches.contains(&index) && branches.iter().any(is_twin))
        };
        let twins: Vec<_> =
            self.names.iter().filter(|(_, index)| types.iter().any(|of| has_twin(**index, of))).collect();
        for (full, index) in twins {
            if let Type::Record(FieldNames { record: name, .. }, _)
            | Type::Enum { name, .. }
            | Type::Fixed { name, .. } = &mut types[*index]
            {
                name.clone_from(full);
            }
        }
    }

    fn parse(&mut self, json: &Json, namespace: &str) -> Result<usize, Error> {
        if let Json::Array(branches) = json {
            let branches: Vec<_> =
                branches.iter().map(|branch| self.parse(branch, namespace)).collect::<Result<_, _>>()?;
            return Ok(self.schema.add(Type::Union(branches)));
        }
        let kind = if json.is_object() { &json["type"] } else { json };
        let of = match kind.as_str() {
            None if kind.is_object() || kind.is_array() => return self.parse(kind, namespace),
            None => return Err(lacks("a type", json)),
            Some("record" | "error" | "enum" | "fixed") if json.is_object() => return self.named(json, namespace),
            Some("array") if json.is_object() => Type::List(self.parse(&json["items"], namespace)?),
            Some("map") if json.is_object() => {
                Type::Map { key: self.schema.add(Type::Text), value: self.parse(&json["values"], namespace)? }
            }
            Some(name) => match logical(json, name, None).or_else(|| primitive(name)) {
                Some(of) => of,
                None => {
                    let known =
                        self.names.get(&format!("{namespace}.{name}")).or(self.names.get(name.trim_start_matches('.')));
                    return known.copied().ok_or_else(|| Error::new(format!("the schema does not define {name}")));
                }
            },
        };
        Ok(self.schema.add(of))
    }

    fn named(&mut self, json: &Json, enclosing: &str) -> Result<usize, Error> {
        let given = json["name"].as_str().ok_or_else(|| lacks("a name", json))?;
        let (namespace, name) =
            given.rsplit_once('.').unwrap_or((json["namespace"].as_str().unwrap_or(enclosing), given));
        // A record may refer to itself.
        let index = self.schema.add(Type::Null);
        let full = format!("{namespace}.{name}").trim_start_matches('.').to_owned();
        self.names.insert(full.clone(), index);
        let name = name.to_owned();
        self.schema.types[index] = if json["type"] == "enum" {
            Type::Enum {
                name,
                symbols: texts(&json["symbols"]).collect(),
                default: json["default"].as_str().map(str::to_owned),
            }
        } else if json["type"] == "fixed" {
            let size =
                json["size"].as_u64().and_then(|size| size.try_into().ok()).ok_or_else(|| lacks("a size", json))?;
            logical(json, "fixed", Some(size)).unwrap_or(Type::Fixed { name, size })
        } else {
            let (mut names, mut fields) = (Vec::new(), Vec::new());
            for field in json["fields"].as_array().ok_or_else(|| lacks("fields", json))? {
                let name = field["name"].as_str().ok_or_else(|| lacks("a name", field))?;
                names.push([name.to_owned()].into_iter().chain(texts(&field["aliases"])).collect());
                let of = self.parse(&field["type"], namespace).map_err(|error| error.within(name))?;
                fields.push(Field { of, default: field.get("default").map(Json::to_string) });
            }
            let mut names = FieldNames::new(name, names);
            names.full_names = [full].into_iter().chain(texts(&json["aliases"])).collect();
            Type::Record(names, fields)
        };
        Ok(index)
    }
}

fn primitive(name: &str) -> Option<Type> {
    Some(match name {
        "null" => Type::Null,
        "boolean" => Type::Bool,
        "int" => Type::Int { bits: 32, is_signed: true },
        "long" => Type::Int { bits: 64, is_signed: true },
        "float" => Type::Float,
        "double" => Type::Double,
        "string" => Type::Text,
        "bytes" => Type::Bytes,
        _ => return None,
    })
}

/// Returns the logical type. As the specification demands, an invalid one is ignored.
fn logical(json: &Json, base: &str, size: Option<usize>) -> Option<Type> {
    if json["logicalType"] != "decimal" || !matches!(base, "bytes" | "fixed") {
        return plain_logical(json, base, size);
    }
    // Some writers quote the numbers, or leave the precision out.
    let number = |name: &str, default: u32| {
        if json[name].is_null() { Some(default) } else { json[name].to_string().trim_matches('"').parse().ok() }
    };
    let scale = number("scale", 0).filter(|scale| *scale <= SCALE_MAX)?;
    Some(Type::Decimal { precision: number("precision", u32::MAX)?, scale, size })
}

/// Returns a logical type without parameters. Debezium names its times only in `connect.name`.
fn plain_logical(json: &Json, base: &str, size: Option<usize>) -> Option<Type> {
    use TimeUnit::{Microseconds, Milliseconds, Nanoseconds};
    let timestamp = |unit, is_utc| Type::Timestamp { unit, is_utc };
    let name =
        json["logicalType"].as_str().or_else(|| json["connect.name"].as_str()?.strip_prefix("io.debezium.time."))?;
    Some(match (name, base) {
        ("big-decimal", "bytes") => Type::BigDecimal,
        ("uuid", "string") => Type::UuidText,
        ("uuid", "bytes" | "fixed") if size.is_none_or(|size| size == 16) => {
            Type::UuidBytes { is_fixed: size.is_some() }
        }
        ("date" | "Date", "int") => Type::Date,
        ("time-millis" | "Time", "int") => Type::Time(Milliseconds),
        ("time-micros" | "MicroTime", "long") => Type::Time(Microseconds),
        ("NanoTime", "long") => Type::Time(Nanoseconds),
        ("timestamp-millis", "long") => timestamp(Milliseconds, true),
        ("timestamp-micros", "long") => timestamp(Microseconds, true),
        ("timestamp-nanos", "long") => timestamp(Nanoseconds, true),
        ("local-timestamp-millis" | "Timestamp", "long") => timestamp(Milliseconds, false),
        ("local-timestamp-micros" | "MicroTimestamp", "long") => timestamp(Microseconds, false),
        ("local-timestamp-nanos" | "NanoTimestamp", "long") => timestamp(Nanoseconds, false),
        _ => return None,
    })
}
