//! Functions of dates and times. A unit, such as `HOUR`, is a string argument.

use super::call::Param::{Integer, Number, Temporal, Text};
use super::call::{Call, Definition, Function, IntegerBody, strict};
use crate::data::cast::{self, overflow};
use crate::data::pattern::JavaClass::{DateTimeFormatter, SimpleDateFormat};
use crate::data::pattern::TimePattern;
use crate::data::time::{self, DAY, HOUR, MILLISECOND, MINUTE, SECOND};
use crate::data::{Type, Value, Zone, decimal};
use crate::{Error, Result, refuse};

const DEFAULT_PATTERN: &str = "yyyy-MM-dd HH:mm:ss";

pub(super) const FUNCTIONS: &[(&str, Definition)] = &[
    ("NOW PROCTIME", |call| {
        call.takes(&[], 0)?;
        strict(Type::TimestampLtz(3), |_, _| Ok(time::now().into()))
    }),
    ("EXTRACT", |call| {
        call.takes(&[Temporal, Text], 0)?;
        extract(call, call.constant(1)?.text())
    }),
    ("YEAR QUARTER MONTH WEEK DAYOFYEAR DAYOFMONTH DAYOFWEEK HOUR MINUTE SECOND", |call| {
        call.takes(&[Temporal], 0)?;
        extract(call, call.name)
    }),
    ("floor_to ceil_to", round),
    ("TIMESTAMPDIFF", difference),
    ("DATE_FORMAT", |call| {
        if call.ty(0) == Type::String {
            return reformat(call);
        }
        call.takes(&[Temporal, Text], 0)?;
        format(call, 1)
    }),
    ("FROM_UNIXTIME", |call| {
        call.takes(&[Integer, Text], 1)?;
        format(call, SECOND)
    }),
    ("TO_TIMESTAMP", |call| parse(call, Type::Timestamp(3))),
    ("TO_DATE", |call| parse(call, Type::Date)),
    ("UNIX_TIMESTAMP", |call| {
        if matches!(call.ty(0), Type::TimestampLtz(_)) {
            call.takes(&[Temporal], 0)?;
            return strict(Type::BigInt, |args, _| Ok(args[0].int().div_euclid(SECOND).into()));
        }
        parse(call, Type::BigInt)
    }),
    ("TO_TIMESTAMP_LTZ", |call| {
        if call.ty(0) == Type::String {
            return parse(call, Type::TimestampLtz(3));
        }
        call.takes(&[Number, Integer], 1)?;
        let from = call.ty(0);
        let of_millis: IntegerBody =
            |millis, digits| (digits == 3).then(|| time::checked(millis.checked_mul(MILLISECOND)).ok())?;
        let of_integers = (from.is_integer() && call.args.len() == 2).then_some(of_millis);
        let function = strict(Type::TimestampLtz(3), move |args, _| {
            let digits = match args.get(1).map_or(3, |digits| digits.int()) {
                0 => 3,
                3 => 0,
                other => {
                    refuse!("invalid precision {other} in TO_TIMESTAMP_LTZ; give 0 for seconds, 3 for milliseconds")
                }
            };
            let millis = cast::convert_number(args[0], &from, &Type::Decimal(decimal::PRECISION_MAX, digits));
            let micros = millis.and_then(|millis| i64::try_from(millis.exact()).ok()?.checked_mul(MILLISECOND));
            Ok(time::checked(micros)?.into())
        })?;
        Ok(Function { of_integers, ..function })
    }),
    ("CONVERT_TZ", |call| {
        call.takes(&[Text; 3], 0)?;
        let (from, to) = (call.pattern((1, ""), Zone::named)?, call.pattern((2, ""), Zone::named)?);
        let pattern = TimePattern::new(DEFAULT_PATTERN, SimpleDateFormat)?;
        strict(Type::String, move |args, arena| {
            let Some(local) = clock_time(args[0].text(), &pattern) else { return Ok(Value::Null) };
            let mut text = bumpalo::collections::String::new_in(arena);
            pattern.format(to.get(args)?.to_local(from.get(args)?.to_instant(local)), 0, &mut text)?;
            Ok(text.into_bump_str().into())
        })
    }),
];

/// Returns a unit's interval type, and its length in that type.
pub(crate) fn unit_length(unit: &str) -> Result<(Type, i64)> {
    Ok(match unit.strip_suffix('S').unwrap_or(unit) {
        "YEAR" => (Type::Months, 12),
        "QUARTER" => (Type::Months, 3),
        "MONTH" => (Type::Months, 1),
        "WEEK" => (Type::Duration, 7 * DAY),
        "DAY" => (Type::Duration, DAY),
        "HOUR" => (Type::Duration, HOUR),
        "MINUTE" => (Type::Duration, MINUTE),
        "SECOND" => (Type::Duration, SECOND),
        "MILLISECOND" => (Type::Duration, MILLISECOND),
        _ => return Err(Error::unsupported(format!("the unit {unit}"), "use a unit from MILLISECOND to YEAR")),
    })
}

fn extract(call: &Call<'_>, unit: &str) -> Result<Function> {
    let (ty, zone) = (call.ty(0), call.zone.clone());
    let of_clock = match unit {
        "HOUR" => Some((DAY, HOUR)),
        "MINUTE" => Some((HOUR, MINUTE)),
        "SECOND" => Some((MINUTE, SECOND)),
        "MILLISECOND" => Some((SECOND, MILLISECOND)),
        "MICROSECOND" => Some((SECOND, 1)),
        _ => None,
    };
    if let Some((cycle, length)) = of_clock {
        let part = move |time| cast::to_local(time, &ty, &zone).rem_euclid(cycle) / length;
        return strict(Type::BigInt, move |args, _| Ok(part(args[0].int()).into()));
    }
    let part: fn(jiff::civil::DateTime) -> i64 = match unit {
        _ if matches!(ty, Type::Time(_)) => return Err(call.mismatch("a date or a timestamp")),
        "EPOCH" => {
            let unit = if ty == Type::Date { DAY } else { 1 };
            return strict(Type::BigInt, move |args, _| Ok((args[0].int() * unit).div_euclid(SECOND).into()));
        }
        "YEAR" => |time| time.year().into(),
        "ISOYEAR" => |time| time.iso_week_date().year().into(),
        "QUARTER" => |time| (i64::from(time.month()) + 2) / 3,
        "MONTH" => |time| time.month().into(),
        "WEEK" => |time| time.iso_week_date().week().into(),
        "DOY" | "DAYOFYEAR" => |time| time.day_of_year().into(),
        "DAY" | "DAYOFMONTH" => |time| time.day().into(),
        "DOW" | "DAYOFWEEK" => |time| time.weekday().to_sunday_one_offset().into(),
        "ISODOW" => |time| time.weekday().to_monday_one_offset().into(),
        _ => return Err(Error::unsupported(format!("the unit {unit}"), "use a unit from MICROSECOND to YEAR")),
    };
    strict(Type::BigInt, move |args, _| Ok(part(time::to_civil(cast::to_local(args[0].int(), &ty, &zone))?).into()))
}

/// Returns the months since the year 0.
fn month_number(local: i64) -> Result<i64> {
    time::to_civil(local).map(|time| i64::from(time.year()) * 12 + i64::from(time.month()) - 1)
}

fn round(call: &mut Call<'_>) -> Result<Function> {
    /// Weeks begin on Sunday.
    const FIRST_SUNDAY: i64 = 3 * DAY;
    call.takes(&[Temporal, Text], 0)?;
    let (kind, length) = unit_length(call.constant(1)?.text())?;
    let (ty, zone, is_up) = (call.ty(0), call.zone.clone(), call.name == "ceil_to");
    strict(ty.clone(), move |args, _| {
        let local = cast::to_local(args[0].int(), &ty, &zone);
        let rounded = if kind == Type::Months {
            let month = month_number(local)? / length * length;
            let start = time::checked(time::start_of_day(month / 12, month % 12 + 1, 1))?;
            if is_up && start < local { time::add_months(start, length)? } else { start }
        } else {
            let start = local - (local - FIRST_SUNDAY).rem_euclid(length);
            if is_up && start < local { start + length } else { start }
        };
        // In a repeated hour, only the distance tells the instant.
        let is_near = matches!(ty, Type::TimestampLtz(_)) && kind == Type::Duration && length < DAY;
        Ok(if is_near { args[0].int() + rounded - local } else { cast::from_local(rounded, &ty, &zone) }.into())
    })
}

fn difference(call: &mut Call<'_>) -> Result<Function> {
    call.takes(&[Text, Temporal, Temporal], 0)?;
    let (kind, length) = unit_length(call.constant(0)?.text())?;
    let (ty, zone) = (super::unify(&mut call.args[1..], call.name)?, call.zone.clone());
    strict(Type::Int, move |args, _| {
        let zone = if kind == Type::Months { &zone } else { &Zone::UTC };
        let [from, to] = [args[1], args[2]].map(|time| cast::to_local(time.int(), &ty, zone));
        let distance = if kind == Type::Months {
            let (early, late) = (from.min(to), from.max(to));
            let months = month_number(late)? - month_number(early)?;
            (months - i64::from(time::add_months(early, months)? > late)) * (to - from).signum()
        } else {
            to - from
        };
        cast::integer((distance / length).into(), &Type::Int).ok_or_else(|| overflow(&Type::Int))
    })
}

/// Formats a time, or a number of `unit`s since 1970.
fn format(call: &Call<'_>, unit: i64) -> Result<Function> {
    let ty = Some(call.ty(0)).filter(Type::is_temporal).unwrap_or(Type::TimestampLtz(0));
    let class = if call.ty(0).is_temporal() { DateTimeFormatter } else { SimpleDateFormat };
    let pattern = call.pattern((1, DEFAULT_PATTERN), move |pattern| TimePattern::new(pattern, class))?;
    let zone = call.zone.clone();
    strict(Type::String, move |args, arena| {
        let time = time::checked(args[0].int().checked_mul(unit))?;
        let local = cast::to_local(time, &ty, &zone);
        let offset = if matches!(ty, Type::TimestampLtz(_)) { local - time } else { 0 };
        let mut text = bumpalo::collections::String::with_capacity_in(32, arena);
        pattern.get(args)?.format(local, offset, &mut text)?;
        Ok(text.into_bump_str().into())
    })
}

/// Reads a time without a zone, or else the beginning that matches the default pattern.
fn clock_time(text: &str, default: &TimePattern) -> Option<i64> {
    let standard = time::parse_timestamp(text.trim_ascii()).filter(|(_, offset)| offset.is_none());
    standard.or_else(|| default.parse(text)).map(|(local, _)| local)
}

/// Formats the time in a text. A text without a time gives NULL.
fn reformat(call: &mut Call<'_>) -> Result<Function> {
    call.takes(&[Text; 2], 0)?;
    let default = TimePattern::new(DEFAULT_PATTERN, SimpleDateFormat)?;
    let pattern = call.pattern((1, ""), |pattern| TimePattern::new(pattern, SimpleDateFormat))?;
    strict(Type::String, move |args, arena| {
        let Some(local) = clock_time(args[0].text(), &default) else { return Ok(Value::Null) };
        let mut text = bumpalo::collections::String::with_capacity_in(32, arena);
        pattern.get(args)?.format(local, 0, &mut text)?;
        Ok(text.into_bump_str().into())
    })
}

/// Reads a time by a pattern, or in the standard spelling. A text that does not match gives NULL.
fn parse(call: &mut Call<'_>, ty: Type) -> Result<Function> {
    let is_instant = matches!(ty, Type::BigInt | Type::TimestampLtz(_));
    if matches!(ty, Type::TimestampLtz(_)) {
        call.takes(&[Text; 3], 2)?
    } else {
        call.takes(&[Text; 2], 1)?
    }
    let class = if ty.is_timestamp() { DateTimeFormatter } else { SimpleDateFormat };
    let pattern = call.pattern((1, DEFAULT_PATTERN), move |pattern| TimePattern::for_reading(pattern, class))?;
    let own_zone = call.zone.clone();
    let zone =
        call.pattern((2, ""), move |name| if name.is_empty() { Ok(own_zone.clone()) } else { Zone::named(name) })?;
    strict(ty.clone(), move |args, _| {
        let text = args[0].text().trim_ascii();
        let pattern = pattern.get(args)?;
        let has_pattern = args.len() > 1;
        let parsed = if has_pattern { pattern.parse(text) } else { time::parse_timestamp(text) };
        let parsed = parsed.or_else(|| match ty {
            Type::Date | Type::BigInt if has_pattern => None,
            Type::Date => Some((time::parse_leading_date(text)?, None)),
            Type::BigInt => pattern.parse(text),
            _ => Some((time::parse_jdbc_timestamp(text)?, None)),
        });
        let Some((mut time, offset)) = parsed else { return Ok(Value::Null) };
        if is_instant {
            let zone = zone.get(args)?;
            time = offset.map_or_else(|| zone.to_instant(time), |offset| time - offset);
        } else if ty == Type::Date && has_pattern {
            // As in Flink, the result is the date in UTC.
            time = time::checked(Some(time - offset.unwrap_or(0)))?;
        }
        Ok(Value::Int(match ty {
            Type::Date => time.div_euclid(DAY),
            Type::BigInt => time.div_euclid(SECOND),
            _ => time::truncate(time, 3),
        }))
    })
}
