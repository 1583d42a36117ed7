//! The type of a table's rows: its fields must all have columns.

mod text;

use std::cell::Cell;
use std::sync::Arc;

use serde::de::value::MapDeserializer;
use tidemill::{Data, UserError, permanent};
use tidemill_types::{Shape, Value, to_value};

use self::text::ColumnTextDeserializer;
use crate::Change;
use crate::table::ColumnKind;

/// The names and kinds of a row's values.
pub(super) struct RowLayout {
    pub(super) columns: Vec<(String, ColumnKind)>,
    /// Whether a record of these columns was compared with them.
    is_checked: Cell<bool>,
}

impl RowLayout {
    pub(super) fn new(columns: Vec<(String, ColumnKind)>) -> Self {
        Self { columns, is_checked: Cell::new(false) }
    }

    fn has(&self, name: &str) -> bool {
        self.columns.iter().any(|(own, _)| own == name)
    }
}

pub(super) struct RowDecodingContext<'a> {
    pub(super) table: &'a str,
    pub(super) layout: &'a RowLayout,
    pub(super) key: &'a [String],
    /// The columns that may be missing.
    pub(super) optional: &'a [String],
}

type Decode<E> = dyn Fn(&RowDecodingContext<'_>, Change<&[Option<&str>]>) -> Result<E, UserError> + Send + Sync;

#[derive(Clone)]
pub(super) struct RowDecoder<E> {
    shape: Shape,
    decode: Arc<Decode<E>>,
}

impl<E> RowDecoder<E> {
    pub(super) fn new<T: Data>(wrap: impl Fn(Change<T>) -> E + Send + Sync + 'static) -> Self {
        let decode = move |source: &RowDecodingContext<'_>, change: Change<&[Option<&str>]>| {
            Ok(wrap(match change {
                Change::Insert(row) => Change::Insert(source.decode(row)?),
                Change::Update { before, after } => {
                    Change::Update { before: source.decode(before)?, after: source.decode(after)? }
                }
                Change::Delete(row) => Change::Delete(source.decode(row)?),
                Change::Truncate => Change::Truncate,
            }))
        };
        Self { shape: Shape::of::<T>(), decode: Arc::new(decode) }
    }

    pub(super) fn reads(&self, column: &str) -> bool {
        self.shape.fields().is_none() || self.shape.field(column).is_some()
    }

    /// Refuses a field without a column. It would be `None` or its default, and overwrite the true value somewhere.
    pub(super) fn check_fields(&self, table: &str, layout: &RowLayout, optional: &[String]) -> Result<(), UserError> {
        let is_served = |name: &&str| layout.has(name) || optional.iter().any(|own| own == name);
        let missing = self.shape.fields().into_iter().flatten().find(|field| !field.names.iter().any(is_served));
        missing.map_or(Ok(()), |field| Err(no_column(table, field.names[0])))
    }

    pub(super) fn decode(
        &self,
        source: &RowDecodingContext<'_>,
        change: Change<&[Option<&str>]>,
    ) -> Result<E, UserError> {
        let is_checked = source.layout.is_checked.get() || matches!(change, Change::Truncate);
        if !is_checked && self.shape.fields().is_some() {
            self.check_fields(source.table, source.layout, source.optional)?;
            source.layout.is_checked.set(true);
        }
        (self.decode)(source, change)
    }
}

fn no_column(table: &str, field: &str) -> UserError {
    permanent(format!(
        "table {table} publishes no column for the field {field:?}: that column is missing, renamed or generated; use \
         #[serde(alias)] for its other name, or allow_missing_column({field:?})"
    ))
}

impl RowDecodingContext<'_> {
    fn decode<T: Data>(&self, values: &[Option<&str>]) -> Result<T, UserError> {
        let Self { table, layout, key, optional } = self;
        let (mut rest, mut current) = (layout.columns.iter().zip(values), None);
        let fields = std::iter::from_fn(|| {
            current = rest.next();
            current.map(|((name, kind), text)| (name.as_str(), ColumnTextDeserializer::new(text.map(Into::into), kind)))
        });
        let record = T::deserialize(MapDeserializer::new(fields)).map_err(|error: serde_json::Error| {
            let column = current.map(|((name, _), _)| format!(", column {name}")).unwrap_or_default();
            permanent(format!(
                "cannot read table {table}, row {key:?}{column}: {error}; make the record's type fit the table"
            ))
        })?;
        // A type with flattened fields reveals their names only when it is written.
        if !layout.is_checked.replace(true)
            && let Ok(Value::Map(entries)) = to_value(&record)
        {
            for entry in &entries {
                if let (Value::Text(name), Value::Null) = entry
                    && !layout.has(name)
                    && !optional.iter().any(|own| own == name)
                {
                    return Err(no_column(table, name));
                }
            }
        }
        Ok(record)
    }
}
