//! The operators of numbers, times and intervals. An overflow is an error.

use ethnum::I256;

use super::call::{Call, Definition, Function, IntegerBody, Param, convert, strict, unify};
use crate::data::cast::{self, overflow};
use crate::data::time::{self, DAY};
use crate::data::{Type, Value, decimal};
use crate::{Error, Result};

pub(super) const FUNCTIONS: &[(&str, Definition)] = &[("+ - * / % MOD", binary), ("negative", negative)];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Operation {
    Add,
    Subtract,
    Multiply,
    Divide,
    Remainder,
}

fn binary(call: &mut Call<'_>) -> Result<Function> {
    let operation = match call.name {
        "+" => Operation::Add,
        "-" => Operation::Subtract,
        "*" => Operation::Multiply,
        "/" => Operation::Divide,
        _ => Operation::Remainder,
    };
    if call.args.len() == 2 && call.args.iter().any(|arg| arg.ty.is_interval() || arg.ty.is_temporal()) {
        return of_times(call, operation);
    }
    call.takes(&[Param::Number; 2], 0)?;
    let (left, right) = (call.ty(0), call.ty(1));
    if left.is_approximate() || right.is_approximate() {
        let ty = unify(call.args.iter_mut(), call.name)?;
        return strict(ty.clone(), move |args, _| {
            let (left, right) = (args[0].float(), args[1].float());
            let result = match operation {
                Operation::Add => left + right,
                Operation::Subtract => left - right,
                Operation::Multiply => left * right,
                Operation::Divide => left / right,
                Operation::Remainder => left % right,
            };
            Ok(cast::float(result, &ty))
        });
    }
    match (left.digits(), right.digits()) {
        (Some(one), Some(other)) if !left.is_integer() || !right.is_integer() => of_decimals(one, other, operation),
        _ if operation == Operation::Remainder => of_integers(right, operation),
        _ => of_integers(left.common(&right).unwrap_or(Type::BigInt), operation),
    }
}

#[cold]
fn division_by_zero() -> Error {
    Error::new("cannot divide by zero; use NULLIF(divisor, 0) for NULL")
}

fn of_integers(ty: Type, operation: Operation) -> Result<Function> {
    let compute: IntegerBody = match operation {
        Operation::Add => i64::checked_add,
        Operation::Subtract => i64::checked_sub,
        Operation::Multiply => i64::checked_mul,
        Operation::Divide => i64::checked_div,
        Operation::Remainder => |left, right| (right != 0).then(|| left.wrapping_rem(right)),
    };
    let function = strict(ty.clone(), move |args, _| match compute(args[0].int(), args[1].int()) {
        None if args[1].int() == 0 => Err(division_by_zero()),
        result => result.and_then(|result| cast::integer(result.into(), &ty)).ok_or_else(|| overflow(&ty)),
    })?;
    Ok(Function { of_integers: Some(compute), ..function })
}

fn of_decimals(left: (u8, u8), right: (u8, u8), operation: Operation) -> Result<Function> {
    let ((left_precision, left_scale), (right_precision, right_scale)) = (left, right);
    let (left_whole, right_whole) = (left_precision - left_scale, right_precision - right_scale);
    let finer = left_scale.max(right_scale);
    let ty = match operation {
        Operation::Add | Operation::Subtract => decimal::result_type(left_whole.max(right_whole) + finer + 1, finer),
        Operation::Multiply => decimal::result_type(left_precision + right_precision + 1, left_scale + right_scale),
        Operation::Divide => {
            let scale = (left_scale + right_precision + 1).max(decimal::SCALE_MIN);
            decimal::result_type(left_whole + right_scale + scale, scale)
        }
        Operation::Remainder => decimal::result_type((left_whole.min(right_whole) + finer).max(1), finer),
    };
    let digits = ty.digits().unwrap_or_default();
    let compute = move |left: i128, right: i128| {
        let aligned = || decimal::widen(left, finer - left_scale).zip(decimal::widen(right, finer - right_scale));
        let (result, scale) = match operation {
            Operation::Add => (aligned().map(|(left, right)| left + right)?, finer),
            Operation::Subtract => (aligned().map(|(left, right)| left - right)?, finer),
            Operation::Remainder => (aligned().map(|(left, right)| left % right)?, finer),
            Operation::Multiply => match left.checked_mul(right) {
                Some(product) => return decimal::rescale(product, left_scale + right_scale, digits),
                None => (I256::from(left) * I256::from(right), left_scale + right_scale),
            },
            Operation::Divide => {
                let (up, down) = (digits.1 + right_scale, left_scale);
                let dividend = decimal::widen(left, up.saturating_sub(down))?;
                (decimal::divide(dividend, decimal::widen(right, down.saturating_sub(up))?), digits.1)
            }
        };
        decimal::rescale_wide(result, scale, digits)
    };
    strict(ty.clone(), move |args, _| {
        if matches!(operation, Operation::Divide | Operation::Remainder) && args[1].exact() == 0 {
            return Err(division_by_zero());
        }
        compute(args[0].exact(), args[1].exact()).map(Value::Decimal).ok_or_else(|| overflow(&ty))
    })
}

fn of_times(call: &mut Call<'_>, operation: Operation) -> Result<Function> {
    let is_reversed = match operation {
        Operation::Add => call.ty(1).is_temporal(),
        Operation::Multiply => call.ty(1).is_interval(),
        _ => false,
    };
    if is_reversed && call.ty(0) != call.ty(1) {
        call.args.swap(0, 1);
    }
    let (left, right) = (call.ty(0), call.ty(1));
    match operation {
        Operation::Add | Operation::Subtract if left.is_interval() && left == right => of_integers(left, operation),
        Operation::Add | Operation::Subtract if left.is_temporal() && right.is_interval() => {
            shift(call, if operation == Operation::Add { 1 } else { -1 })
        }
        Operation::Multiply | Operation::Divide if left.is_interval() && right.is_integer() => {
            of_integers(left, operation)
        }
        _ => Err(call
            .mismatch("numbers, a time and an interval, or an interval and an integer; TIMESTAMPDIFF subtracts times")),
    }
}

/// Adds an interval to a date or time.
fn shift(call: &mut Call<'_>, sign: i64) -> Result<Function> {
    let is_months = call.ty(1) == Type::Months;
    let has_hours = matches!(call.args[1].as_literal(), Some(Value::Int(micros)) if !is_months && micros % DAY != 0);
    if call.ty(0) == Type::Date && has_hours {
        convert(&mut call.args[0], &Type::Timestamp(0));
    }
    let (ty, zone) = (call.ty(0), call.zone.clone());
    strict(ty.clone(), move |args, _| {
        let (start, length) = (args[0].int(), args[1].int().saturating_mul(sign));
        Ok(Value::Int(match ty {
            Type::Time(_) if is_months => start,
            Type::Time(_) => (start + length % DAY).rem_euclid(DAY),
            _ if is_months => {
                cast::from_local(time::add_months(cast::to_local(start, &ty, &zone), length)?, &ty, &zone)
            }
            Type::Date => time::checked((start + length / DAY).checked_mul(DAY))? / DAY,
            _ => time::checked(start.checked_add(length))?,
        }))
    })
}

fn negative(call: &mut Call<'_>) -> Result<Function> {
    if !call.ty(0).is_interval() {
        call.takes(&[Param::Number], 0)?;
    }
    let ty = call.ty(0);
    strict(ty.clone(), move |args, _| match args[0] {
        Value::Float(number) => Ok(Value::Float(-number)),
        Value::Decimal(number) => Ok(Value::Decimal(-number)),
        integer => cast::integer(-integer.exact(), &ty).ok_or_else(|| overflow(&ty)),
    })
}
