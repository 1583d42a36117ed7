//! Turns the typed values of Avro, Parquet, Debezium and PostgreSQL into rows.

use std::sync::Arc;

use tidemill::UserError;
use tidemill_files::RowMapping;
use tidemill_formats::{DebeziumEvent, DebeziumOmissions, DebeziumType};
use tidemill_sql_planner::Bump;
use tidemill_sql_planner::data::time::{self, DAY};
use tidemill_sql_planner::data::{Cells, CellsWriter, Field, Row, Type, Value, Zone, cast, text, with_arena};
use tidemill_sql_planner::plan::Reads;
use tidemill_types::{Error, FieldNames, TimeUnit, Value as Typed};

use super::column_warnings::ColumnWarnings;
use super::format::{FormatColumn, partition_values};
use super::omissions::LargeColumns;
use super::scalar::{IgnoredValues, bad};
use super::spelling::spelled;
use super::{ChangeWarning, MISSING, UNCHANGED};

static AMBIGUOUS: ChangeWarning = ChangeWarning::new(
    "a time with a zone is read as TIMESTAMP, which repeats an hour when clocks go back; declare TIMESTAMP_LTZ",
);

/// Fills a table's columns by name. A column that the data lacks is NULL, as in Flink.
#[derive(Clone)]
pub(crate) struct TypedRows {
    pub(super) columns: Arc<[FormatColumn]>,
    /// The columns that folders name.
    partitions: Arc<[FormatColumn]>,
    /// Their values, in a row of the table's width.
    blank: Cells,
    /// The zone in which a `TIMESTAMP` shows a text that has an offset.
    zone: Zone,
    repeats_hours: bool,
    /// One for each column.
    warnings: Arc<[ColumnWarnings]>,
    pub(super) large: LargeColumns,
    /// Whether values that Debezium has left out become [`UNCHANGED`] or [`MISSING`].
    pub(super) marks_unchanged: bool,
    /// Whether a record that lacks a column, or a field within one, is bad.
    pub(super) needs_all: bool,
    /// What follows the reason of a file's bad row.
    pub(crate) advice: &'static str,
}

impl TypedRows {
    pub(crate) fn new(columns: Vec<FormatColumn>, width: usize, zone: &Zone) -> Self {
        Self {
            warnings: columns.iter().map(|column| ColumnWarnings::new(&column.field.name)).collect(),
            large: LargeColumns::new(&columns),
            columns: columns.into(),
            partitions: [].into(),
            blank: Cells::nulls(width),
            zone: zone.clone(),
            repeats_hours: zone.offsets().iter().any(|offset| *offset != zone.offset_at(time::now())),
            marks_unchanged: false,
            needs_all: false,
            advice: "",
        }
    }

    pub(crate) fn with_partitions(self, partitions: Vec<FormatColumn>) -> Self {
        Self { partitions: partitions.into(), ..self }
    }

    /// Returns a reader that leaves all other columns NULL.
    pub(crate) fn only(&self, positions: &[usize]) -> Self {
        let mut columns = self.columns.to_vec();
        for column in columns.iter_mut().filter(|column| !positions.contains(&column.position)) {
            column.reads = Reads::Nothing;
        }
        Self { columns: columns.into(), ..self.clone() }
    }

    /// Reads a record. A plain value, such as a message's key, fills a table's only column.
    pub(crate) fn by_name(&self, row: &Typed<'_>) -> Result<Cells, Error> {
        self.by_name_ignoring(row, None)
    }

    /// With `ignored`, a bad value is counted, and becomes NULL.
    pub(super) fn by_name_ignoring(&self, row: &Typed<'_>, ignored: Option<IgnoredValues<'_>>) -> Result<Cells, Error> {
        match row {
            Typed::Branch(_, row) => return self.by_name_ignoring(row, ignored),
            Typed::Row(_, values) if values.is_empty() => {}
            Typed::Row(..) | Typed::Map(_) => self.check_names(|name| member(row, name, 0).is_some())?,
            _ if self.columns.len() == 1 => return self.cells(|_| Some(row), ignored),
            _ => return Err(Error::new(format!("{} is no record", row.describe()))),
        }
        self.cells(|index| member(row, &self.columns[index].field.name, index), ignored)
    }

    /// Returns the watch over the values that Debezium may have left out of these columns.
    pub(crate) fn omissions(&self) -> &DebeziumOmissions {
        &self.large.omissions
    }

    /// Reads one value for each column.
    pub(crate) fn in_order(&self, values: &[Typed<'_>]) -> Result<Cells, Error> {
        self.cells(|index| values.get(index), None)
    }

    /// Refuses the data of another table, whose rows would be all NULL.
    fn check_names(&self, has: impl Fn(&str) -> bool) -> Result<(), Error> {
        if self.columns.is_empty() || self.columns.iter().any(|column| has(&column.field.name)) {
            return Ok(());
        }
        Err(Error::new("the data has none of the table's columns; check their names"))
    }

    fn cells<'v>(
        &self,
        find: impl Fn(usize) -> Option<&'v Typed<'v>>,
        ignored: Option<IgnoredValues<'_>>,
    ) -> Result<Cells, Error> {
        with_arena(|arena| {
            let mut cells = CellsWriter::new(self.blank.view().count(), arena);
            for (index, FormatColumn { position, field, reads, .. }) in self.columns.iter().enumerate() {
                if self.needs_all && find(index).is_none() {
                    return Err(missing(&field.name));
                } else if *reads == Reads::Nothing {
                    continue;
                }
                let ignored = ignored.and_then(|ignored| ignored.within(&field.name));
                match find(index) {
                    Some(Typed::Unreadable(what)) if self.marks_unchanged && what == DebeziumEvent::UNCHANGED => {
                        cells.set(*position, Value::Bytes(UNCHANGED))
                    }
                    Some(given) => cells.set(
                        *position,
                        self.convert(given, &field.ty, arena, Some(&self.warnings[index]), ignored)
                            .map_err(|error| error.within(&field.name))?,
                    ),
                    None => {
                        self.warnings[index].note_absent();
                        if self.marks_unchanged {
                            cells.set(*position, Value::Bytes(MISSING));
                        }
                    }
                }
            }
            for column in self.partitions.iter() {
                cells.copy(column.position, self.blank.view(), column.position);
            }
            Ok(cells.finish().into())
        })
    }

    /// Converts a value that belongs to no column of the data.
    pub(super) fn value<'a>(&self, given: &'a Typed<'_>, ty: &Type, arena: &'a Bump) -> Result<Value<'a>, Error> {
        self.convert(given, ty, arena, None, None)
    }

    fn convert<'a>(
        &self,
        given: &'a Typed<'_>,
        ty: &Type,
        arena: &'a Bump,
        warnings: Option<&ColumnWarnings>,
        ignored: Option<IgnoredValues<'_>>,
    ) -> Result<Value<'a>, Error> {
        let parts: Vec<Option<&Typed<'_>>> = match (given, ty) {
            (Typed::Null, _) => return Ok(Value::Null),
            (Typed::Branch(name, inner), _) => {
                let Some((fields, chosen)) = field_of_branch(name, inner, ty) else {
                    return self.convert(inner, ty, arena, warnings, ignored);
                };
                (0..fields).map(|index| Some(if index == chosen { &**inner } else { &Typed::Null })).collect()
            }
            (Typed::List(items), Type::Array(_)) => items.iter().map(Some).collect(),
            (Typed::Map(entries), Type::Map(..)) => {
                entries.iter().flat_map(|(key, value)| [Some(key), Some(value)]).collect()
            }
            (Typed::Row(..) | Typed::Map(_), Type::Row(fields)) => {
                let is_absent = |field: &&Field| member(given, &field.name, 0).is_none();
                if self.needs_all
                    && let Some(field) = fields.iter().find(is_absent)
                {
                    return Err(missing(&field.name));
                }
                let part = |(index, field): (usize, &Field)| {
                    let part = member(given, &field.name, index);
                    if let (None, Some(warnings)) = (part, warnings) {
                        warnings.note_absent_part(&field.name);
                    }
                    part
                };
                fields.iter().enumerate().map(part).collect()
            }
            _ => return self.plain(given, ty, arena, warnings).or_else(|error| null_if_ignored(given, error, ignored)),
        };
        let part = |(index, part): (usize, Option<&'a Typed<'_>>)| {
            part.map_or(Ok(Value::Null), |part| self.convert(part, ty.part(index), arena, warnings, ignored))
        };
        Ok(Value::nest(&parts.into_iter().enumerate().map(part).collect::<Result<Vec<_>, _>>()?, arena))
    }

    /// Converts to a type without parts.
    #[inline]
    fn plain<'a>(
        &self,
        given: &'a Typed<'_>,
        ty: &Type,
        arena: &'a Bump,
        warnings: Option<&ColumnWarnings>,
    ) -> Result<Value<'a>, Error> {
        let takes_decimal = || ty.is_number() || *ty == Type::String;
        let number = DebeziumType::variable_scale_decimal(given);
        let value = match (given, &number) {
            (Typed::Text(text), _) => self.text(text, ty)?,
            (Typed::Decimal(text), _) if takes_decimal() => self.text(text, ty)?,
            (_, Some(Typed::Decimal(text))) if takes_decimal() => self.text(arena.alloc_str(text), ty)?,
            _ => scalar(given, ty, arena).ok_or_else(|| misfit(given, ty))?,
        };
        if let Some(warnings) = warnings {
            warnings.note_value(number.as_ref().unwrap_or(given), ty);
        }
        Ok(value)
    }

    fn text<'a>(&self, text: &'a str, ty: &Type) -> Result<Value<'a>, Error> {
        text::parse(text, ty, &Zone::UTC).or_else(|error| match (ty, time::parse_timestamp(text)) {
            (Type::Timestamp(digits), Some((clock, Some(offset)))) => {
                if self.repeats_hours {
                    AMBIGUOUS.give();
                }
                Ok(time::truncate(self.zone.to_local(clock - offset), *digits).into())
            }
            _ => Err(Error::new(error)),
        })
    }
}

#[cold]
fn missing(field: &str) -> Error {
    Error::new(format!("the field {field} is missing"))
}

/// A placeholder stays an error, because NULL would replace a sound value.
#[cold]
fn null_if_ignored(
    given: &Typed<'_>,
    error: Error,
    ignored: Option<IgnoredValues<'_>>,
) -> Result<Value<'static>, Error> {
    let is_placeholder = matches!(given, Typed::Unreadable(what) if what == DebeziumEvent::UNCHANGED);
    bad(tidemill_sql_planner::Error::new(error.to_string()), ignored.filter(|_| !is_placeholder)).or(Err(error))
}

#[cold]
fn misfit(given: &Typed<'_>, ty: &Type) -> Error {
    let remedy = match given {
        Typed::Bytes(_) => "; declare BYTES",
        Typed::Date(_) | Typed::Time(..) | Typed::Timestamp { .. } if spelled(given).is_some() => "; STRING takes it",
        _ => "",
    };
    Error::new(format!("cannot read {} as {ty}{remedy}", given.describe()))
}

/// Returns the width of a `ROW` that has a field for each branch of a union, and the field of this branch.
///
/// `None`: the type describes the branch's value itself, which may be a record with a field of its own name.
fn field_of_branch(branch: &str, value: &Typed<'_>, ty: &Type) -> Option<(usize, usize)> {
    let Type::Row(fields) = ty else { return None };
    let exact = fields.iter().position(|field| field.name == branch);
    let index = exact.or_else(|| fields.iter().position(|field| field.name.eq_ignore_ascii_case(branch)))?;
    let Field { name, ty } = &fields[index];
    let is_branch = match (member(value, name, 0), ty) {
        (None, Type::Row(_)) => true,
        (None, _) => !matches!(value, Typed::Row(..)),
        (Some(Typed::Row(..) | Typed::Map(_) | Typed::Branch(..)), _) => false,
        (Some(_), Type::Row(parts)) => parts.iter().all(|part| member(value, &part.name, 0).is_some()),
        (Some(_), _) => false,
    };
    is_branch.then_some((fields.len(), index))
}

/// Finds a record's field, in another letter case if the exact name is missing. It is often at `likely`.
pub(super) fn member<'v>(row: &'v Typed<'v>, name: &str, likely: usize) -> Option<&'v Typed<'v>> {
    let at = |index: usize| match row {
        Typed::Row(names, values) => Some((names.name(index), values.get(index)?)),
        Typed::Map(entries) => match entries.get(index)? {
            (Typed::Text(name), value) => Some((&**name, value)),
            _ => None,
        },
        _ => None,
    };
    let all = || (0..).map_while(at);
    // The members of Debezium's JSON are sorted by name.
    let sorted = std::iter::once_with(|| {
        let Typed::Map(entries) = row else { return None };
        at(entries.partition_point(|(key, _)| matches!(key, Typed::Text(own) if **own < *name)))
    });
    let exact = at(likely).into_iter().chain(sorted.flatten()).chain(all()).find(|(own, _)| *own == name);
    exact.or_else(|| all().find(|(own, _)| own.eq_ignore_ascii_case(name))).map(|(_, value)| value)
}

fn micros(count: i128, unit: TimeUnit) -> Option<i64> {
    time::checked(count.checked_mul(unit.nanos())?.div_euclid(1000).try_into().ok()).ok()
}

/// Converts a value without parts. A time gives an integer column its count, and a plain integer is milliseconds.
fn scalar<'a>(given: &'a Typed<'_>, ty: &Type, arena: &'a Bump) -> Option<Value<'a>> {
    let timestamp = |count, unit, digits| Some(time::truncate(micros(count, unit)?, digits).into());
    match (given, ty) {
        (Typed::Bytes(bytes), Type::Bytes) => Some(Value::Bytes(bytes)),
        (Typed::Uuid(id), Type::Bytes) => Some(Value::Bytes(id.as_bytes())),
        (_, Type::String) => spelled(given).map(|text| (&*arena.alloc_str(&text)).into()),
        (Typed::Bool(flag), Type::Boolean) => Some((*flag).into()),
        (Typed::Int(number @ (0 | 1)), Type::Boolean) => Some((*number == 1).into()),
        (Typed::Int(count) | Typed::Timestamp { count, .. }, _) if ty.is_integer() => cast::integer(*count, ty),
        (Typed::Date(count) | Typed::Time(count, _), _) if ty.is_integer() => cast::integer((*count).into(), ty),
        (Typed::Float(number), Type::Float | Type::Double) => Some(Value::Float((*number).into())),
        (Typed::Double(number), Type::Float | Type::Double) => {
            Some(cast::float(*number, ty)).filter(|value| value.float().is_finite() == number.is_finite())
        }
        (Typed::Int(_) | Typed::Float(_) | Typed::Double(_), _) if ty.is_number() => {
            text::parse(arena.alloc_str(&spelled(given)?), ty, &Zone::UTC).ok()
        }
        (Typed::Date(days), Type::Date) => time::checked(days.checked_mul(DAY)).ok().map(|_| (*days).into()),
        (Typed::Date(days), Type::Timestamp(_)) => time::checked(days.checked_mul(DAY)).ok().map(Value::Int),
        (Typed::Int(days), Type::Date) => Some(scalar(&Typed::Date((*days).try_into().ok()?), ty, arena)?.int().into()),
        (Typed::Time(count, unit), Type::Time(digits)) => {
            timestamp((*count).into(), *unit, *digits).filter(|time: &Value<'_>| (0..DAY).contains(&time.int()))
        }
        (Typed::Timestamp { count, unit, .. }, Type::Timestamp(digits) | Type::TimestampLtz(digits)) => {
            timestamp(*count, *unit, *digits)
        }
        (Typed::Int(count), Type::Timestamp(digits @ ..=3) | Type::TimestampLtz(digits @ ..=3)) => {
            timestamp(*count, TimeUnit::Milliseconds, *digits)
        }
        _ => None,
    }
}

impl RowMapping<Row> for TypedRows {
    fn in_folders(&self, folders: &[(String, Option<String>)]) -> Result<Self, UserError> {
        Ok(Self { blank: partition_values(&self.blank, &self.partitions, folders)?, ..self.clone() })
    }

    fn columns(&self, names: &FieldNames) -> Result<Vec<usize>, Error> {
        let all = 0..names.fields.len();
        self.check_names(|name| all.clone().any(|at| names.name(at).eq_ignore_ascii_case(name)))?;
        let read = || self.columns.iter().filter(|column| column.reads != Reads::Nothing);
        Ok(all.filter(|at| read().any(|column| column.field.name.eq_ignore_ascii_case(names.name(*at)))).collect())
    }

    fn record(&self, row: Typed<'_>) -> Result<Row, Error> {
        self.omissions().note_record(&row);
        self.by_name(&row).map(Row::insert).map_err(|error| Error { reason: error.reason + self.advice, ..error })
    }
}
