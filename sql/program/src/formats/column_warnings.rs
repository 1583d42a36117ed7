//! Warns once for each column whose values differ from those of the data.

use std::io::Write;
use std::sync::Once;

use tidemill_sql_planner::data::Type;
use tidemill_sql_planner::data::text::quoted;
use tidemill_sql_planner::data::time::DIGITS_MAX;
use tidemill_types::{DecimalText, TimeUnit, Value as Typed};

const REMEDY: &str = "declare a type with more digits, and CAST to round";
const NANOSECOND_DIGITS: u8 = 9;

pub(super) struct ColumnWarnings {
    column: String,
    absent: Once,
    absent_part: Once,
    rounded: Once,
}

fn warn(once: &Once, text: impl FnOnce() -> String) {
    // A closed log must not fail the job.
    once.call_once(|| drop(writeln!(std::io::stderr(), "warning: {}", text())));
}

impl ColumnWarnings {
    pub(super) fn new(column: &str) -> Self {
        Self { column: column.to_owned(), absent: Once::new(), absent_part: Once::new(), rounded: Once::new() }
    }

    pub(super) fn note_absent(&self) {
        warn(&self.absent, || format!("{} is NULL in records that lack this field", self.column));
    }

    pub(super) fn note_absent_part(&self, field: &str) {
        warn(&self.absent_part, || format!("{field} within {} is NULL in records that lack this field", self.column));
    }

    /// Warns if a value that was read as `ty` has lost digits.
    #[inline]
    pub(super) fn note_value(&self, given: &Typed<'_>, ty: &Type) {
        if !self.rounded.is_completed() && loses_digits(given, ty) {
            warn(&self.rounded, || {
                format!("{} loses digits: {} does not fit {ty} exactly; {REMEDY}", self.column, given.describe())
            });
        }
    }
}

/// Counts the digits behind the point of a number or a time, without the last zeros.
fn fraction_digits(text: &str) -> usize {
    let fraction = text.split_once('.').map_or("", |(_, rest)| rest);
    let digits = fraction.bytes().take_while(u8::is_ascii_digit).count();
    fraction[..digits].trim_end_matches('0').len()
}

/// Warns once in a process if JSON or CSV has a decimal with more digits than its type.
#[inline]
pub(super) fn note_decimal_text(text: &str, ty: &Type) {
    static ROUNDED: Once = Once::new();
    // The usual text has its point among its last characters, and no exponent.
    let last = || text.bytes().rev().take(usize::from(ty.scale()) + 1);
    let fits = || last().find(|byte| !byte.is_ascii_digit()) == Some(b'.');
    if !fits() && !ROUNDED.is_completed() && exceeds_scale(text, ty.scale()) {
        warn(&ROUNDED, || format!("a column loses digits: {} does not fit {ty} exactly; {REMEDY}", quoted(text)));
    }
}

/// Warns once in a process if JSON or CSV has a time with more digits than its type.
pub(super) fn note_time_text(text: &str, ty: &Type) {
    static CUT: Once = Once::new();
    if !CUT.is_completed() && loses_digits(&Typed::Text(text.into()), ty) {
        warn(&CUT, || format!("a column loses digits: {} does not fit {ty} exactly; {REMEDY}", quoted(text)));
    }
}

fn exceeds_scale(number: &str, scale: u8) -> bool {
    if number.contains(['e', 'E']) {
        return DecimalText::parse(number).is_some_and(|number| number.scale() > scale.into());
    }
    fraction_digits(number) > scale.into()
}

fn exceeds_precision(count: i128, unit: TimeUnit, digits: u8) -> bool {
    let step = 10_i128.pow((NANOSECOND_DIGITS - digits).into());
    unit.nanos() < step && count * unit.nanos() % step != 0
}

#[inline]
fn loses_digits(given: &Typed<'_>, ty: &Type) -> bool {
    match (given, ty) {
        (Typed::Text(text), Type::Decimal(_, scale)) => exceeds_scale(text, *scale),
        (Typed::Decimal(text), Type::Decimal(_, scale)) => exceeds_scale(text, *scale),
        (Typed::Float(number), Type::Decimal(_, scale)) => exceeds_scale(&number.to_string(), *scale),
        (Typed::Double(number), Type::Decimal(_, scale)) => exceeds_scale(&number.to_string(), *scale),
        (Typed::Text(text), Type::Date) => {
            let time = text.trim().split_once([' ', 'T']).and_then(|(_, rest)| rest.split(['+', '-']).next());
            time.is_some_and(|time| time.contains(|digit| matches!(digit, '1'..='9')))
        }
        (Typed::Timestamp { count, unit, .. }, Type::String) => exceeds_precision(*count, *unit, DIGITS_MAX),
        (_, Type::Time(digits) | Type::Timestamp(digits) | Type::TimestampLtz(digits)) => match given {
            Typed::Text(text) => fraction_digits(text) > (*digits).into(),
            Typed::Time(count, unit) => exceeds_precision((*count).into(), *unit, *digits),
            Typed::Timestamp { count, unit, .. } => exceeds_precision(*count, *unit, *digits),
            Typed::Int(count) => exceeds_precision(*count, TimeUnit::Milliseconds, *digits),
            _ => false,
        },
        _ => false,
    }
}
