//! The connector `datagen`: random values and sequences. Apart from times, a row depends only on its number.

use fastrand::Rng;
use tidemill::BoxedStream;
use tidemill_sql_planner::data::time::{self, DAY, MILLISECOND};
use tidemill_sql_planner::data::{CellsWriter, Row, Type, Value, Zone, cast, decimal, text, with_arena};
use tidemill_sql_planner::{Bump, Result, refuse};

use super::event_time::{EventTimes, read_generated};
use super::table::{Table, TableSource, TableUse};
use crate::operators::{Label, Runtime};

pub(super) const OPTIONS: &str = "rows-per-second number-of-rows fields.*";

const LENGTH_MAX: usize = 1 << 20;

#[derive(Debug, Clone)]
enum Values {
    Sequence {
        start: i64,
    },
    Exact(i128, i128),
    Approximate(f64, f64),
    Boolean,
    /// With the least and the greatest length.
    Text(usize, usize),
    /// With the most microseconds before now.
    Time(i64),
    /// A generator for each cell.
    Nested(Vec<Generator>),
}

#[derive(Debug, Clone)]
struct Generator {
    ty: Type,
    values: Values,
    null_rate: f64,
}

/// Reads the options of fields, and notes their keys and the length of the shortest sequence.
struct FieldOptions<'a> {
    table: &'a Table,
    known: Vec<String>,
    rows: Option<u64>,
}

impl FieldOptions<'_> {
    fn key(&mut self, path: &str, name: &str) -> String {
        self.known.push(format!("fields.{path}.{name}"));
        format!("fields.{path}.{name}")
    }

    fn number<N: std::str::FromStr>(&mut self, path: &str, name: &str) -> Result<Option<N>> {
        self.table.number(&self.key(path, name))
    }

    fn generator(&mut self, path: &str, ty: &Type) -> Result<Generator> {
        let is_sequence = self.table.choice(&self.key(path, "kind"), &["random", "sequence"])? == "sequence";
        let values = if is_sequence { self.sequence(path, ty)? } else { self.random(path, ty)? };
        Ok(Generator { ty: ty.clone(), values, null_rate: self.number(path, "null-rate")?.unwrap_or(0.0) })
    }

    fn sequence(&mut self, path: &str, ty: &Type) -> Result<Values> {
        let fits = |number: &i64| {
            *ty == Type::String
                || ty.is_number() && cast::convert_number(Value::Int(*number), &Type::BigInt, ty).is_some()
        };
        let (Some(start), Some(end)) =
            (self.number(path, "start")?.filter(fits), self.number(path, "end")?.filter(fits))
        else {
            refuse!(
                "invalid sequence of {path}; give 'fields.{path}.start' and 'fields.{path}.end' that fit a number or a string"
            );
        };
        let rows = if end < start { 0 } else { end.abs_diff(start).saturating_add(1) };
        self.rows = Some(self.rows.map_or(rows, |other| other.min(rows)));
        Ok(Values::Sequence { start })
    }

    fn random(&mut self, path: &str, ty: &Type) -> Result<Values> {
        let mut length = |default: usize| match self.number(path, "length")?.unwrap_or(default) {
            length @ ..=LENGTH_MAX => Ok(length),
            _ => refuse!("cannot generate more than {LENGTH_MAX} elements for {path}; lower its length"),
        };
        Ok(match ty {
            Type::Boolean => Values::Boolean,
            Type::String | Type::Bytes => {
                let length = length(100)?;
                Values::Text(if self.table.flag(&self.key(path, "var-len"))? { length.min(1) } else { length }, length)
            }
            Type::Array(element) => {
                let length = length(3)?;
                Values::Nested(vec![self.generator(&format!("{path}.element"), element)?; length])
            }
            Type::Map(key, value) => {
                let length = length(3)?;
                let entry =
                    [self.generator(&format!("{path}.key"), key)?, self.generator(&format!("{path}.value"), value)?];
                Values::Nested(entry.into_iter().cycle().take(2 * length).collect())
            }
            Type::Row(fields) => Values::Nested(
                fields
                    .iter()
                    .map(|field| self.generator(&format!("{path}.{}", field.name), &field.ty))
                    .collect::<Result<_>>()?,
            ),
            _ if ty.is_temporal() => {
                let past = self.table.duration(&self.key(path, "max-past"))?.unwrap_or_default();
                Values::Time(past.as_micros().try_into().unwrap_or(i64::MAX).min(100_000 * DAY))
            }
            _ => self.range(path, ty)?,
        })
    }

    fn range(&mut self, path: &str, ty: &Type) -> Result<Values> {
        let table = self.table;
        let mut bound =
            |name: &str| table.get(&self.key(path, name)).map(|it| text::parse(it, ty, &Zone::UTC)).transpose();
        let (least, most) = (bound("min")?, bound("max")?);
        let values = match (ty.integer_range(), ty.digits()) {
            (_, None) => {
                let limit = if *ty == Type::Float { f32::MAX.into() } else { f64::MAX };
                Some((least.map_or(0.0, Value::float), most.map_or(limit, Value::float)))
                    .filter(|(a, b)| a <= b)
                    .map(|(a, b)| Values::Approximate(a, b))
            }
            (range, Some((precision, _))) => {
                let (low, high) =
                    range.map_or((0, decimal::power_of_ten(precision) - 1), |(low, high)| (low.into(), high.into()));
                Some((least.map_or(low, Value::exact), most.map_or(high, Value::exact)))
                    .filter(|(a, b)| a <= b)
                    .map(|(a, b)| Values::Exact(a, b))
            }
        };
        values.map_or_else(
            || refuse!("invalid range of {path}; 'fields.{path}.min' must not exceed 'fields.{path}.max'"),
            Ok,
        )
    }
}

impl Generator {
    fn value<'a>(&self, number: u64, random: &mut Rng, zone: &Zone, arena: &'a Bump) -> Value<'a> {
        if self.null_rate > 0.0 && random.f64() < self.null_rate {
            return Value::Null;
        }
        match &self.values {
            Values::Sequence { start } if self.ty.is_integer() => Value::Int(start.wrapping_add_unsigned(number)),
            Values::Sequence { start } => {
                let value = Value::Int(start.wrapping_add_unsigned(number));
                cast::cast(value, &Type::BigInt, &self.ty, zone, arena).expect("both ends of the sequence fit")
            }
            Values::Exact(least, most) if self.ty.is_integer() => {
                cast::integer(random.i128(*least..=*most), &self.ty).unwrap_or(Value::Null)
            }
            Values::Exact(least, most) => Value::Decimal(random.i128(*least..=*most)),
            Values::Approximate(least, most) => {
                let share = random.f64();
                cast::float(least * (1.0 - share) + most * share, &self.ty)
            }
            Values::Boolean => random.bool().into(),
            Values::Text(least, most) => Value::Bytes(
                arena.alloc_slice_fill_with(random.usize(*least..=*most), |_| b"0123456789abcdef"[random.usize(..16)]),
            ),
            Values::Time(past) => {
                let instant = Value::Int(time::now() - random.i64(0..=*past / MILLISECOND) * MILLISECOND);
                cast::cast(instant, &Type::TimestampLtz(3), &self.ty, zone, arena).expect("times convert")
            }
            Values::Nested(parts) => Value::nest(
                arena.alloc_slice_fill_iter(parts.iter().map(|part| part.value(number, random, zone, arena))),
                arena,
            ),
        }
    }
}

struct Datagen {
    table: Table,
    columns: Vec<Generator>,
    /// `None`: without end.
    rows: Option<u64>,
    rate: u64,
}

pub(super) fn source(table: &Table) -> Result<Box<dyn TableSource>> {
    table.refuse_metadata()?;
    let mut options = FieldOptions { table, known: Vec::new(), rows: table.number("number-of-rows")? };
    let columns =
        table.stored.fields().iter().map(|field| options.generator(&field.name, &field.ty)).collect::<Result<_>>()?;
    if let Some(key) =
        table.keys().find(|key| key.starts_with("fields.") && !options.known.iter().any(|known| known == key))
    {
        refuse!("unknown option '{key}'; check the column's name, its type and its kind");
    }
    let rate = table.number::<std::num::NonZeroU64>("rows-per-second")?.map_or(10_000, Into::into);
    Ok(Box::new(Datagen { table: table.clone(), columns, rows: options.rows, rate }))
}

/// Returns a generator that depends only on `number`.
pub(super) fn random_for(number: u64) -> Rng {
    Rng::with_seed(Rng::with_seed(number).u64(..))
}

impl TableSource for Datagen {
    fn is_bounded(&self) -> bool {
        self.rows.is_some()
    }

    fn read(self: Box<Self>, usage: &TableUse<'_>, runtime: &Runtime, label: &Label) -> Result<BoxedStream<Row>> {
        let times = EventTimes::of(&self.table, usage.scan, runtime)?;
        let zone = runtime.zone.clone();
        let Self { table, columns, rows, rate } = *self;
        // Two tables must not have the same values.
        let seed = table.stored.name.bytes().fold(0_u64, |seed, byte| random_for(seed ^ u64::from(byte)).u64(..));
        let row = move |number: u64| {
            with_arena(|arena| {
                let (mut cells, mut random) = (CellsWriter::new(columns.len(), arena), random_for(number ^ seed));
                for (index, column) in columns.iter().enumerate() {
                    cells.set(index, column.value(number, &mut random, &zone, arena));
                }
                Row::insert(cells.into_cells())
            })
        };
        let numbers: tidemill::SequenceRange = rows.map_or((0..).into(), |rows| (0..rows).into());
        Ok(read_generated(runtime.env.generate(numbers, row, Some(rate)), times, runtime, label))
    }
}
