//! Protobuf messages of types that `prost` has generated.

mod widths;

use std::collections::BTreeSet;
use std::collections::btree_map::{BTreeMap, Entry};
use std::marker::PhantomData;
use std::sync::{Arc, OnceLock};

use base64::prelude::{BASE64_STANDARD, Engine};
use prost::Message;
use tidemill::{Decode, DecodeError, Encode, UserError, permanent};
use tidemill_types::{read_long, write_long};

use self::widths::{Types, narrowed};
use crate::registry::{Registry, SchemaType, SubjectWriter, unframe};

/// Bare Protobuf messages.
#[derive(Debug, Clone, Default)]
pub struct Protobuf<T> {
    /// The type's name in a registry's schemas. `None`: the name of `T`.
    message: Option<String>,
    records: PhantomData<T>,
}

impl<T> Protobuf<T> {
    /// Creates the format for messages of type `T`.
    #[must_use]
    pub fn new() -> Self {
        Self { message: None, records: PhantomData }
    }

    /// Tells whether a full name in a schema is this type's. `prost` writes `HTTPRequest` as `HttpRequest`.
    fn is_named(&self, full: &str) -> bool {
        let plain = |name: &str| name.rsplit(['.', ':']).next().unwrap_or_default().replace('_', "").to_lowercase();
        match &self.message {
            Some(name) => full == name || full.ends_with(&format!(".{name}")),
            None => plain(full) == plain(std::any::type_name::<T>()),
        }
    }
}

fn malformed(error: prost::DecodeError) -> DecodeError {
    DecodeError::Malformed(error.to_string())
}

impl<T: Message + Default + Clone + 'static> Decode<T> for Protobuf<T> {
    fn decode(&mut self, bytes: &[u8]) -> Result<Option<T>, DecodeError> {
        T::decode(bytes).map(Some).map_err(malformed)
    }
}

impl<T: Message + Clone + 'static> Encode<T> for Protobuf<T> {
    fn encode(&mut self, record: &T, bytes: &mut Vec<u8>) -> Result<(), UserError> {
        Ok(record.encode(bytes)?)
    }
}

/// The full name of each message type in a schema, by its indexes.
type Messages = BTreeMap<Vec<usize>, String>;

fn from_base64<M: Message + Default>(text: &str) -> Option<M> {
    M::decode(&BASE64_STANDARD.decode(text.trim()).ok()?[..]).ok()
}

fn messages(schema: &str) -> Result<(Messages, Types), String> {
    // Some serializers register the schema's descriptor instead of its text.
    let file = protox_parse::parse("schema.proto", schema)
        .or_else(|error| from_base64(schema).ok_or(error))
        .map_err(|error| format!("cannot parse the Protobuf schema: {error}"))?;
    let (mut found, mut open) = (Messages::new(), vec![(Vec::new(), file.package().to_owned(), &file.message_type)]);
    let mut described = Types::new();
    while let Some((path, scope, types)) = open.pop() {
        for (index, message) in types.iter().enumerate() {
            let (path, name) = (
                [&path[..], &[index]].concat(),
                format!("{scope}.{}", message.name()).trim_start_matches('.').to_owned(),
            );
            found.insert(path.clone(), name.clone());
            described.insert(name.clone(), message.clone());
            open.push((path, name, &message.nested_type));
        }
    }
    Ok((found, described))
}

/// Reads the Protobuf messages of one type that begin with a schema's id. Other types are bad records.
#[derive(Debug, Clone)]
pub struct ProtobufReader<T> {
    registry: Registry,
    format: Protobuf<T>,
    schemas: BTreeMap<u32, (Messages, Types)>,
    /// The schemas' types whose integers fit `T`.
    checked: BTreeSet<(u32, String)>,
    /// The start of the last message, which is known to mean `T`.
    accepted: Vec<u8>,
    /// The full name of the first accepted type, in any clone.
    full_name: Arc<OnceLock<String>>,
}

impl<T> ProtobufReader<T> {
    /// Names the type in the schemas, such as `shop.Payment`. The default is the name of `T`.
    #[must_use]
    pub fn message(mut self, name: impl Into<String>) -> Self {
        self.format.message = Some(name.into());
        self
    }
}

impl<T: Message + Default> ProtobufReader<T> {
    /// Checks a message's type, and returns the bytes behind its indexes.
    fn check<'a>(&mut self, whole: &'a [u8]) -> Result<&'a [u8], DecodeError> {
        let (id, mut bytes) = unframe(whole)?;
        let (schema, types) = match self.schemas.entry(id) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => {
                let found = messages(&self.registry.schema(id, SchemaType::Protobuf)?.text);
                new.insert(found.map_err(|reason| DecodeError::Failed(permanent(format!("schema {id}: {reason}"))))?)
            }
        };
        // No indexes stand for the first type.
        let path = read_long::<usize>(&mut bytes).and_then(|count| {
            if count == 0 { Ok(vec![0]) } else { (0..count).map(|_| read_long(&mut bytes)).collect() }
        });
        let name = path.ok().and_then(|path| schema.get(&path));
        let name =
            name.ok_or_else(|| DecodeError::Malformed(format!("the message index matches no type in schema {id}")))?;
        if self.format.is_named(name) {
            let first = self.full_name.get_or_init(|| name.clone());
            if first != name && self.format.message.is_none() {
                let advice = "give ProtobufReader::message one full name, or the short name to read both";
                return Err(DecodeError::Failed(permanent(format!(
                    "message types {first} and {name} both match the record's type name; {advice}"
                ))));
            }
            if self.checked.insert((id, name.clone()))
                && let Some(field) = narrowed::<T>(types, name, false)
            {
                self.checked.clear();
                return Err(DecodeError::Failed(permanent(format!(
                    "{field} has 64 bits in schema {id} and would be truncated; generate the type from that schema"
                ))));
            }
            self.accepted = whole[..whole.len() - bytes.len()].to_vec();
            return Ok(bytes);
        }
        let reason = format!(
            "the message is a {name} of schema {id}, not a {}",
            self.format.message.as_deref().unwrap_or(std::any::type_name::<T>())
        );
        // The Rust type may only have another name. Skipping would then drop every message.
        if self.format.message.is_none() && !schema.values().any(|name| self.format.is_named(name)) {
            return Err(DecodeError::Failed(permanent(format!(
                "{reason}; name the wanted type with ProtobufReader::message"
            ))));
        }
        Err(DecodeError::Malformed(reason))
    }
}

impl<T: Message + Default + Clone + 'static> Decode<T> for ProtobufReader<T> {
    fn decode(&mut self, bytes: &[u8]) -> Result<Option<T>, DecodeError> {
        let known = bytes.strip_prefix(&self.accepted[..]).filter(|_| !self.accepted.is_empty());
        let bytes = known.map_or_else(|| self.check(bytes), Ok)?;
        self.format.decode(bytes)
    }
}

impl<T> SubjectWriter<Protobuf<T>> {
    /// Names the type in the schema, such as `shop.Payment`. The default is the name of `T`, or the schema's only type.
    #[must_use]
    pub fn message(mut self, name: impl Into<String>) -> Self {
        self.format.message = Some(name.into());
        self
    }
}

/// Returns the indexes that tell a message's type.
fn indexes<T: Message + Default>(
    format: &mut Protobuf<T>,
    schema: &str,
    _references: &[String],
) -> Result<Vec<u8>, UserError> {
    let (all, types) = messages(schema).map_err(permanent)?;
    let mut paths: Vec<_> = all.iter().filter(|(_, name)| format.is_named(name)).map(|(path, _)| path).collect();
    if paths.is_empty() && format.message.is_none() {
        paths.extend(all.keys().filter(|path| path.len() == 1));
    }
    let [path] = paths[..] else {
        return Err(permanent(format!(
            "the record's type is not one of {:?}; name it with SubjectWriter::message",
            all.values()
        )));
    };
    if let Some(field) = narrowed::<T>(&types, &all[path], true) {
        let advice = "generate the record's type from the schema";
        return Err(permanent(format!("{field} has 32 bits in the schema, so readers would truncate it; {advice}")));
    }
    let (path, mut bytes) = (if *path == [0] { &[] } else { &path[..] }, Vec::new());
    [path.len()].iter().chain(path).for_each(|number| write_long(*number as u64, &mut bytes));
    Ok(bytes)
}

impl Registry {
    /// Creates a format that reads the messages whose type is named like `T`.
    pub fn protobuf_reader<T>(&self) -> ProtobufReader<T> {
        ProtobufReader {
            registry: self.clone(),
            format: Protobuf::new(),
            schemas: BTreeMap::new(),
            checked: BTreeSet::new(),
            accepted: Vec::new(),
            full_name: Arc::default(),
        }
    }

    /// Creates a format that writes Protobuf messages of a type in the text `schema`.
    pub fn protobuf_writer<T: Message + Default>(&self, subject: &str, schema: &str) -> SubjectWriter<Protobuf<T>> {
        self.writer(subject, SchemaType::Protobuf, schema, Protobuf::new(), indexes)
    }
}
