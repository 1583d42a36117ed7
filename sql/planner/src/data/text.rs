//! Values as text, spelled as Flink's `CAST` spells them, and texts as values.

use std::fmt::{self, Display, LowerExp, Write};

use super::time::{self, DAY, HOUR, MINUTE, SECOND};
use super::{Type, Value, Zone, decimal};
use crate::{Error, Result};

/// Displays a value.
pub struct Shown<'a>(pub Value<'a>, pub &'a Type, pub &'a Zone);

impl Display for Shown<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(value, ty, zone) = *self;
        match (value, ty) {
            (Value::Null, _) => f.write_str("NULL"),
            (Value::Bool(flag), _) => f.write_str(if flag { "TRUE" } else { "FALSE" }),
            (Value::Float(number), Type::Float) => write_float(narrow(number), f),
            (Value::Float(number), _) => write_float(number, f),
            (Value::Decimal(number), _) => f.write_str(&decimal::to_text(number, ty.scale())),
            (Value::Bytes(bytes), Type::Bytes) => write!(f, "x'{}'", hex::encode(bytes)),
            (Value::Bytes(_), _) => f.write_str(value.text()),
            (Value::Int(days), Type::Date) => write_date(days * DAY, f),
            (Value::Int(micros), Type::Time(digits)) => write_time(micros, *digits, f),
            (Value::Int(micros), Type::Timestamp(digits)) => write_timestamp(micros, ' ', *digits, f),
            (Value::Int(micros), Type::TimestampLtz(digits)) => write_timestamp(zone.to_local(micros), ' ', *digits, f),
            (Value::Int(months), Type::Months) => {
                write!(f, "{}{}-{:02}", sign(months), (months / 12).abs(), (months % 12).abs())
            }
            (Value::Int(micros), Type::Duration) => {
                write!(f, "{}{} ", sign(micros), (micros / DAY).abs())?;
                write_time((micros % DAY).abs(), 3, f)
            }
            (Value::Int(number), _) => write!(f, "{number}"),
            (Value::Nested(cells), _) => {
                let (brackets, separators) = match ty {
                    Type::Map(..) => (['{', '}'], [", ", "="]),
                    Type::Array(_) => (['[', ']'], [", "; 2]),
                    _ => (['(', ')'], [", "; 2]),
                };
                f.write_char(brackets[0])?;
                for (index, part) in cells.values().enumerate() {
                    let separator = if index == 0 { "" } else { separators[index % 2] };
                    write!(f, "{separator}{}", Shown(part, ty.part(index), zone))?;
                }
                f.write_char(brackets[1])
            }
        }
    }
}

fn sign(number: i64) -> char {
    if number < 0 { '-' } else { '+' }
}

#[expect(clippy::cast_possible_truncation, reason = "a FLOAT has these bits only")]
pub fn narrow(number: f64) -> f32 {
    number as f32
}

/// Writes the shortest digits that identify the number, as Java does.
fn write_float<F: Display + LowerExp + Into<f64> + Copy>(number: F, out: &mut impl Write) -> fmt::Result {
    let wide: f64 = number.into();
    if wide.is_nan() {
        return out.write_str("NaN");
    } else if wide.is_infinite() {
        return out.write_str(if wide < 0.0 { "-Infinity" } else { "Infinity" });
    }
    let is_plain = wide == 0.0 || (1e-3..1e7).contains(&wide.abs());
    let text = if is_plain { number.to_string() } else { format!("{number:e}") };
    let (digits, exponent) = text.split_once('e').unwrap_or((&text, ""));
    write!(out, "{digits}{}{}{exponent}", if digits.contains('.') { "" } else { ".0" }, if is_plain { "" } else { "E" })
}

fn write_date(micros: i64, out: &mut impl Write) -> fmt::Result {
    match time::to_civil(micros) {
        Ok(civil) => write!(out, "{:04}-{:02}-{:02}", civil.year(), civil.month(), civil.day()),
        // A zone or a window can lead a little beyond the calendar.
        Err(_) => write!(out, "day {}", micros.div_euclid(DAY)),
    }
}

fn write_time(micros: i64, digits: u8, out: &mut impl Write) -> fmt::Result {
    write!(out, "{:02}:{:02}:{:02}", micros / HOUR, micros / MINUTE % 60, micros / SECOND % 60)?;
    let fraction = micros % SECOND / 10_i64.pow((time::DIGITS_MAX - digits).into());
    if digits == 0 { Ok(()) } else { write!(out, ".{fraction:0width$}", width = digits.into()) }
}

pub fn write_timestamp(micros: i64, separator: char, digits: u8, out: &mut impl Write) -> fmt::Result {
    write_date(micros, out)?;
    out.write_char(separator)?;
    write_time(micros.rem_euclid(DAY), digits, out)
}

/// Shortens a text for a message.
pub fn quoted(text: &str) -> String {
    const SHOWN_CHARS: usize = 60;
    let start: String = text.chars().take(SHOWN_CHARS).collect();
    format!("{start:?}{}", if start.len() < text.len() { "..." } else { "" })
}

/// Reads a value that is not nested. A `TIMESTAMP_LTZ` without an offset is in `zone`.
#[inline]
pub fn parse<'a>(given: &'a str, ty: &Type, zone: &Zone) -> Result<Value<'a>> {
    let text = given.trim_ascii();
    let is_any = |words: &[&str]| words.iter().any(|word| word.eq_ignore_ascii_case(text));
    let value = match ty {
        Type::String | Type::Bytes => Some(Value::of_text(given)),
        Type::Boolean if is_any(&["true", "t", "yes", "y", "1"]) => Some(true.into()),
        Type::Boolean => is_any(&["false", "f", "no", "n", "0"]).then_some(false.into()),
        Type::Float => text.parse::<f32>().ok().map(|number| Value::Float(number.into())),
        Type::Double => text.parse().ok().map(Value::Float),
        Type::Decimal(precision, scale) => decimal::parse(text, (*precision, *scale)).flatten().map(Value::Decimal),
        Type::Date => time::parse_timestamp(text).map(|(micros, _)| micros.div_euclid(DAY).into()),
        Type::Time(digits) => time::parse_time(text).map(|micros| time::truncate(micros, *digits).into()),
        Type::Timestamp(digits) => {
            let plain = time::parse_timestamp(text).filter(|(_, offset)| offset.is_none());
            plain.map(|(micros, _)| time::truncate(micros, *digits).into())
        }
        Type::TimestampLtz(digits) => time::parse_timestamp(text).map(|(local, offset)| {
            time::truncate(offset.map_or_else(|| zone.to_instant(local), |offset| local - offset), *digits).into()
        }),
        _ => ty.integer_range().and_then(|(least, most)| {
            // Exports write whole numbers as `7.0`.
            let whole = || text.trim_end_matches('0').strip_suffix('.')?.parse().ok();
            text.parse().ok().or_else(whole).filter(|number| (least..=most).contains(number)).map(Value::Int)
        }),
    };
    value.ok_or_else(|| unreadable(given, ty))
}

#[cold]
fn unreadable(text: &str, ty: &Type) -> Error {
    let reason = match ty {
        Type::Timestamp(_) if time::parse_timestamp(text.trim()).is_some() => "a time with a zone needs TIMESTAMP_LTZ",
        Type::Time(_) => "the form is 10:20:30",
        _ if ty.is_temporal() && text.trim().trim_start_matches('-') == "infinity" => {
            "the type has no infinite value; STRING takes it"
        }
        _ if ty.is_temporal() => "the form is 2026-03-01 10:20:30; TO_TIMESTAMP and TO_DATE read other forms",
        _ if ty.is_integer() && text.trim().parse::<f64>().is_ok_and(|number| number.fract().abs() > 0.0) => {
            "the number has a fraction"
        }
        _ if ty.is_number() && text.trim().parse::<f64>().is_ok() => "the number does not fit",
        _ if ty.is_number() => "the text is no number",
        _ => "the text is no such value",
    };
    Error::new(format!("cannot read {} as {ty}: {reason}", quoted(text)))
}
