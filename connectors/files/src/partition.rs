//! Folders such as `country=de`, whose names give values to fields that the files lack.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fmt;

use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};
use serde::de::value::StrDeserializer;
use serde::de::{self, DeserializeSeed, Deserializer, Error as _, MapAccess, Visitor};
use serde::{Deserialize, Serialize};
use tidemill_types::{Conversion, Shape, Value};

/// Hive's name for a null or empty value.
const NULL: &str = "__HIVE_DEFAULT_PARTITION__";

/// The letters that Hive escapes. Others beyond ASCII are escaped too.
const ESCAPED: &AsciiSet = &CONTROLS
    .add(b'"')
    .add(b'#')
    .add(b'%')
    .add(b'\'')
    .add(b'*')
    .add(b'/')
    .add(b':')
    .add(b'=')
    .add(b'?')
    .add(b'\\')
    .add(b'{')
    .add(b'[')
    .add(b']')
    .add(b'^');

pub(crate) fn folder_name(field: &str, value: &str) -> String {
    let value = if value.is_empty() { NULL } else { value };
    format!("{}={}", utf8_percent_encode(field, ESCAPED), utf8_percent_encode(value, ESCAPED))
}

/// A field's name, and its value. `None` is null.
#[derive(Debug, Clone)]
pub(crate) struct FolderField(pub(crate) String, Option<String>);

impl FolderField {
    /// Returns the fields of a record type that a path's folders name. The innermost folder of a name counts.
    pub(crate) fn of(path: &str, shape: &Shape) -> Vec<Self> {
        let decode = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
        let mut fields: Vec<Self> = Vec::new();
        for (name, value) in path.rsplit('/').skip(1).filter_map(|folder| folder.split_once('=')) {
            let name = decode(name);
            let known = || shape.fields().into_iter().flatten().flat_map(|field| &field.names);
            let own = known().find(|own| **own == name).or_else(|| known().find(|own| own.eq_ignore_ascii_case(&name)));
            if let Some(own) = own.filter(|own| fields.iter().all(|field| field.0 != **own)) {
                fields.push(Self((*own).to_owned(), (value != NULL).then(|| decode(value))));
            }
        }
        fields
    }

    /// Adds the folders' fields that a file lacks to its names. Returns `None` if there are none.
    #[cfg(any(feature = "avro", feature = "parquet"))]
    pub(crate) fn extend(
        names: &tidemill_types::FieldNames,
        file: &crate::location::InputFile,
        shape: &Shape,
    ) -> Option<(tidemill_types::FieldNames, Vec<Self>)> {
        let mut folders = Self::of(&file.found.path, shape);
        folders.retain(|folder| !names.fields.iter().flatten().any(|name| name.eq_ignore_ascii_case(&folder.0)));
        let all = names.fields.iter().cloned().chain(folders.iter().map(|folder| vec![folder.0.clone()]));
        let names = tidemill_types::FieldNames::new(names.record.clone(), all.collect());
        (!folders.is_empty()).then_some((names, folders))
    }

    pub(crate) fn value(&self) -> Value<'_> {
        self.1.as_deref().map_or(Value::Null, |text| Value::Text(text.into()))
    }
}

thread_local! {
    /// The folders' fields of the line that this thread decodes. `Deserialize` takes no arguments.
    static CURRENT: RefCell<Vec<FolderField>> = const { RefCell::new(Vec::new()) };
}

/// Runs code that decodes [`Filled`] records with these fields.
pub(crate) fn filling<R>(fields: &mut Vec<FolderField>, decode: impl FnOnce() -> R) -> R {
    CURRENT.with_borrow_mut(|current| std::mem::swap(current, fields));
    let decoded = decode();
    CURRENT.with_borrow_mut(|current| std::mem::swap(current, fields));
    decoded
}

/// A struct that gets the folders' fields after those of its line.
#[derive(Clone, Serialize)]
#[serde(transparent)]
pub(crate) struct Filled<T>(pub(crate) T);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Filled<T> {
    fn deserialize<D: Deserializer<'de>>(line: D) -> Result<Self, D::Error> {
        T::deserialize(Filling(line)).map(Self)
    }
}

/// Wraps a line's deserializer, or a struct's visitor.
struct Filling<I>(I);

impl<'de, D: Deserializer<'de>> Deserializer<'de> for Filling<D> {
    type Error = D::Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        self.0.deserialize_any(visitor)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        visitor: V,
    ) -> Result<V::Value, D::Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, D::Error> {
        self.0.deserialize_struct(name, fields, Filling(visitor))
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf option unit unit_struct seq
        tuple tuple_struct map enum identifier ignored_any
    }
}

impl<'de, V: Visitor<'de>> Visitor<'de> for Filling<V> {
    type Value = V::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.expecting(f)
    }

    fn visit_seq<A: de::SeqAccess<'de>>(self, fields: A) -> Result<V::Value, A::Error> {
        self.0.visit_seq(fields)
    }

    fn visit_map<A: MapAccess<'de>>(self, line: A) -> Result<V::Value, A::Error> {
        self.0.visit_map(Fields { line: Some(line), seen: BTreeSet::new(), folders: CURRENT.with_borrow(Vec::clone) })
    }
}

struct Fields<A> {
    /// `None` after the line's last field.
    line: Option<A>,
    seen: BTreeSet<String>,
    /// The last field is the current one, once the line has ended.
    folders: Vec<FolderField>,
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for Fields<A> {
    type Error = A::Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, A::Error> {
        if let Some(name) = self.line.as_mut().map(MapAccess::next_key::<String>).transpose()?.flatten() {
            let key = seed.deserialize(StrDeserializer::new(&name)).map(Some);
            self.seen.insert(name);
            return key;
        }
        self.line = None;
        self.folders.retain(|field| !self.seen.contains(&field.0));
        self.folders.last().map(|field| seed.deserialize(StrDeserializer::new(&field.0))).transpose()
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, A::Error> {
        if let Some(line) = &mut self.line {
            return line.next_value_seed(seed);
        }
        let field = self.folders.pop().ok_or_else(|| A::Error::custom("a value was asked for before its name"))?;
        let read = Conversion::with(Shape::Any).read(seed, field.value());
        read.map_err(|error| A::Error::custom(format!("the folder's {}", error.within(&field.0))))
    }
}
