//! JSON messages behind the id of a JSON Schema.

use tidemill::{Data, Decode, DecodeError, Json};

use crate::DebeziumOmissions;
use crate::registry::{Registry, SchemaType, SubjectWriter, unframe};

/// Reads JSON messages that begin with a schema's id. The record's type, not the schema, validates them.
#[derive(Clone)]
pub struct JsonReader<T> {
    registry: Registry,
    format: Json<T>,
    /// The last message's id, which is known to be a JSON Schema's.
    checked: Option<u32>,
    /// `None` before the first message.
    omissions: Option<DebeziumOmissions>,
}

impl<T: Data> Decode<T> for JsonReader<T> {
    fn decode(&mut self, bytes: &[u8]) -> Result<Option<T>, DecodeError> {
        let (id, bytes) = unframe(bytes)?;
        if self.checked != Some(id) {
            self.registry.schema(id, SchemaType::Json)?;
            self.checked = Some(id);
        }
        self.omissions.get_or_insert_with(DebeziumOmissions::of::<T>).note_json(bytes);
        self.format.decode(bytes)
    }
}

impl Registry {
    /// Creates a format that reads the messages of any JSON Schema in this registry.
    pub fn json_reader<T>(&self) -> JsonReader<T> {
        JsonReader { registry: self.clone(), format: Json::new(), checked: None, omissions: None }
    }

    /// Creates a format that writes JSON behind the id of a JSON Schema. Records are not validated against it.
    pub fn json_writer<T>(&self, subject: &str, schema: &str) -> SubjectWriter<Json<T>> {
        self.writer(subject, SchemaType::Json, schema, Json::new(), |_, _, _| Ok(Vec::new()))
    }
}
