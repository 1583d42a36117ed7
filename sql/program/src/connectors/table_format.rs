//! Builds the readers and writers of a table's format from its options.

use tidemill::loss_counters::PARSE_ERRORS;
use tidemill::{BoxedStream, Counter, Decode, DecodeError, Encode, Environment, UserError};
use tidemill_formats::{Avro, AvroReader, DebeziumReader, Registry, SubjectWriter};
use tidemill_sql_planner::catalog::Emitted;
use tidemill_sql_planner::data::Row;
use tidemill_sql_planner::{Error, Result, refuse};

use super::table::{Table, TableUse};
use crate::formats::{
    AvroWriter, ChangeReader, ChangeWriter, FormatColumn, Reader, TypedRows, Writer, assumed_types, avro_schema,
    envelope_schema,
};
use crate::operators::{Completion, Label, RowCheck, Runtime, current_rows};

impl Table {
    /// Returns whether the format has updates and deletes.
    pub(crate) fn has_changes(&self) -> bool {
        self.get("format").or(self.get("value.format")).is_some_and(|name| name.starts_with("debezium-"))
    }

    /// Completes upserts and deletes from the rows that the job stores.
    pub(super) fn completed(
        &self,
        rows: BoxedStream<Row>,
        usage: &TableUse<'_>,
        runtime: &Runtime,
        label: &Label,
    ) -> BoxedStream<Row> {
        let bad = runtime.bad_rows(self.ignores_parse_errors().then_some(PARSE_ERRORS));
        current_rows(
            rows,
            &self.stored,
            Completion { optional: self.optional_columns(), unseen: usage.unseen, bad },
            runtime,
            label,
        )
    }

    fn optional_columns(&self) -> Vec<String> {
        self.list("scan.missing-columns").map(str::to_owned).collect()
    }

    pub(super) fn emitted_by_format(&self) -> Emitted {
        if self.has_changes() {
            Emitted::Changes { retains_rows: !self.stored.key.is_empty() }
        } else {
            Emitted::Inserts
        }
    }
}

/// The format of a table's files, of its messages' values, or of their keys.
pub(super) struct TableFormat<'a> {
    pub(super) table: &'a Table,
    pub(super) name: &'a str,
    /// What precedes the format's name in its options: nothing, `key.` or `value.`.
    pub(super) prefix: &'static str,
    pub(super) columns: Vec<FormatColumn>,
}

impl TableFormat<'_> {
    fn key(&self, option: &str) -> String {
        format!("{}{}.{option}", self.prefix, self.name)
    }

    /// Also knows the registry's options by their former keys.
    fn get(&self, option: &str) -> Option<&str> {
        self.table.get(&self.key(option)).or(self.table.get(&self.key(&format!("schema-registry.{option}"))))
    }

    fn is_on_by_default(&self, option: &str) -> Result<bool> {
        Ok(self.table.choice(&self.key(option), &["true", "false"])? == "true")
    }

    /// Returns the counter of bad input, or `None` unless the format ignores that.
    pub(super) fn ignored(&self, env: &Environment) -> Result<Option<Counter>> {
        Ok(self.table.flag(&self.key("ignore-parse-errors"))?.then(|| env.counter(PARSE_ERRORS)))
    }

    pub(super) fn text_reader(&self, runtime: &Runtime) -> Result<Reader> {
        let env = &runtime.env;
        let mut reader = Reader::new(
            (self.name, self.prefix),
            &self.table.options,
            self.columns.clone(),
            self.table.stored.columns.len(),
            &runtime.zone,
        )?;
        reader.ignored = self.ignored(env)?;
        reader.watch_fields(env);
        Ok(reader)
    }

    pub(super) fn text_writer(&self) -> Result<Writer> {
        Writer::new((self.name, self.prefix), &self.table.options, self.columns.clone())
    }

    pub(super) fn typed_rows(&self, runtime: &Runtime) -> TypedRows {
        TypedRows::new(self.columns.clone(), self.table.stored.columns.len(), &runtime.zone)
    }

    /// Returns the given schema, or else the table's.
    pub(super) fn avro_schema(&self) -> Result<String> {
        self.table.choice(&self.key("encoding"), &["binary"])?;
        Ok(match self.get("schema") {
            Some(schema) => schema.to_owned(),
            None if self.name.starts_with("debezium-") => envelope_schema(&self.columns)?.to_string(),
            None => avro_schema(&self.columns, self.is_on_by_default("timestamp_mapping.legacy")?)?.to_string(),
        })
    }

    pub(super) fn avro_writer(&self) -> Result<AvroWriter> {
        AvroWriter::new(&self.avro_schema()?, self.columns.clone(), self.name.starts_with("debezium-"))
    }

    fn registry(&self, env: &Environment) -> Result<Registry> {
        let key = self.key("url");
        let url = self.get("url").map_or_else(|| self.table.required(&key), Ok)?.trim();
        if url.contains(['@', ',']) || !["http://", "https://"].iter().any(|scheme| url.starts_with(scheme)) {
            refuse!(
                "invalid '{key}'; give one http://host:port, and a login in '{}'",
                self.key("basic-auth.user-info")
            );
        }
        self.table.choice(&self.key("basic-auth.credentials-source"), &["USER_INFO"])?;
        self.table.choice(&self.key("bearer-auth.credentials-source"), &["STATIC_TOKEN"])?;
        let mut registry = Registry::new(url);
        if let Some(login) = self.table.revealed(&self.key("basic-auth.user-info"), env) {
            registry = registry.user_info(login);
        }
        if let Some(token) = self.table.revealed(&self.key("bearer-auth.token"), env) {
            registry = registry.bearer_token(token);
        }
        if let Some(path) = self.get("ssl.ca.location") {
            registry = registry.root_certificate(path);
        }
        Ok(if self.is_on_by_default("properties.auto.register.schemas")? { registry.auto_register() } else { registry })
    }

    pub(super) fn change_reader(&self, rows: TypedRows, env: &Environment) -> Result<ChangeReader> {
        self.table.flag(&self.key("schema-include"))?;
        let times = self.table.choice(
            &self.key("time-unit"),
            &["unknown", "by-precision", "milliseconds", "microseconds", "nanoseconds"],
        )?;
        let decimals =
            self.table.choice(&self.key("decimal-handling-mode"), &["unknown", "precise", "string", "double"])?;
        let reader = match self.name {
            "debezium-json" => assumed_types(DebeziumReader::json(), &self.columns, times, decimals),
            _ => DebeziumReader::avro(&self.registry(env)?),
        };
        ChangeReader::new(reader, rows, &self.table.stored, &self.table.optional_columns())
    }

    pub(super) fn message_reader(&self, runtime: &Runtime) -> Result<MessageReader> {
        let rows = self.typed_rows(runtime);
        Ok(match self.name {
            "avro" => {
                let format = Avro::new(&self.avro_schema()?).map_err(refusal)?;
                MessageReader::Avro(format.watch(rows.omissions().clone()), rows)
            }
            "avro-confluent" => {
                let mut reader = self.registry(&runtime.env)?.avro_reader().watch(rows.omissions().clone());
                if let Some(schema) = self.get("schema") {
                    reader = reader.reader_schema(schema).map_err(refusal)?;
                }
                MessageReader::Registered(reader, rows)
            }
            "debezium-json" | "debezium-avro-confluent" => {
                MessageReader::Changes(self.change_reader(rows, &runtime.env)?.into())
            }
            _ => MessageReader::Text(Box::new(self.text_reader(runtime)?)),
        })
    }

    pub(super) fn message_writer(&self, topic: &str, env: &Environment) -> Result<MessageWriter> {
        Ok(match self.name {
            "avro" => MessageWriter::Avro(self.avro_writer()?),
            "avro-confluent" | "debezium-avro-confluent" => {
                let usual = format!("{topic}-{}", if self.prefix == "key." { "key" } else { "value" });
                let writer = self.registry(env)?.avro_writer_with(
                    self.get("subject").unwrap_or(&usual),
                    &self.avro_schema()?,
                    self.avro_writer()?,
                );
                MessageWriter::Registered(writer.map_err(refusal)?.into())
            }
            "debezium-json" if self.table.flag(&self.key("schema-include"))? => {
                refuse!("cannot write Debezium's schema; remove '{}'", self.key("schema-include"))
            }
            "debezium-json" => MessageWriter::Changes(ChangeWriter(self.text_writer()?)),
            _ => MessageWriter::Text(self.text_writer()?),
        })
    }

    /// Returns a check that encodes a row on trial. `None`: the format takes every row.
    pub(super) fn check(&self) -> Option<RowCheck> {
        let writer = match self.name {
            "json" | "debezium-json" => return None,
            "csv" | "raw" => MessageWriter::Text(self.text_writer().ok()?),
            "parquet" => MessageWriter::Avro(AvroWriter::for_parquet(self.columns.clone()).ok()?),
            _ => MessageWriter::Avro(self.avro_writer().ok()?),
        };
        Some(std::sync::Arc::new(move |cells| {
            writer.clone().write(&Row::insert(cells.clone()), &mut Vec::new()).err().map(|error| error.to_string())
        }))
    }
}

/// Turns a connector's error into one of the script.
pub(super) fn refusal(error: UserError) -> Error {
    Error::new(error.to_string())
}

#[derive(Clone)]
pub(super) enum MessageReader {
    Text(Box<Reader>),
    Avro(Avro<()>, TypedRows),
    Registered(AvroReader<()>, TypedRows),
    Changes(Box<ChangeReader>),
}

impl Decode<Row> for MessageReader {
    #[inline]
    fn decode(&mut self, bytes: &[u8]) -> Result<Option<Row>, DecodeError> {
        let cells = match self {
            Self::Text(reader) => return reader.decode(bytes),
            Self::Changes(reader) => return reader.decode(bytes),
            Self::Avro(format, rows) => rows.by_name(&format.value(bytes)?),
            Self::Registered(format, rows) => {
                // Debezium's rows arrive in this format once they are flattened.
                let mut row = format.value(bytes)?;
                DebeziumReader::mark_placeholders(&mut row);
                rows.by_name(&row)
            }
        };
        cells.map(|cells| Some(Row::insert(cells))).map_err(|error| DecodeError::Malformed(error.to_string()))
    }

    #[inline]
    fn next_record(&mut self) -> Option<Row> {
        match self {
            Self::Text(reader) => reader.next_record(),
            Self::Changes(reader) => reader.next_record(),
            _ => None,
        }
    }

    #[inline]
    fn is_in_copy(&self) -> bool {
        matches!(self, Self::Changes(reader) if reader.is_in_copy())
    }
}

#[derive(Clone)]
pub(super) enum MessageWriter {
    Text(Writer),
    Avro(AvroWriter),
    Registered(Box<SubjectWriter<AvroWriter>>),
    Changes(ChangeWriter),
}

impl MessageWriter {
    #[inline]
    fn write(&mut self, row: &Row, bytes: &mut Vec<u8>) -> Result<(), UserError> {
        match self {
            Self::Text(writer) => writer.encode(row, bytes),
            Self::Avro(writer) => writer.encode(row, bytes),
            Self::Registered(writer) => writer.encode(row, bytes),
            Self::Changes(writer) => writer.encode(row, bytes),
        }
    }
}

impl Encode<Row> for MessageWriter {
    #[inline]
    fn encode(&mut self, row: &Row, bytes: &mut Vec<u8>) -> Result<(), UserError> {
        let start = bytes.len();
        self.write(row, bytes).map_err(|error| match self {
            // Before the schema's id, the registry is at fault.
            Self::Registered(_) if bytes.len() == start => error,
            _ => tidemill::permanent(format!("{error}; 'sink.skip-refused' = 'true' leaves the row out")),
        })
    }
}
