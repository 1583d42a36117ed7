//! Parses types.

use serde::{Deserialize, Serialize};
use sqlparser::parser::Parser;
use sqlparser::tokenizer::Token;

use super::words::{Parsed, eat, fail, identifier, is_at_list, list, unsupported};
use crate::data::decimal::PRECISION_MAX;
use crate::data::time::DIGITS_MAX;
use crate::data::{Field, Type};

const NESTING_MAX: usize = 16;

/// A type as a script writes it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct DeclaredType {
    pub(crate) ty: Type,
    /// The length of `CHAR` or `VARCHAR`, and whether it is the former.
    pub(crate) length: Option<(i64, bool)>,
    pub(crate) is_required: bool,
}

pub(super) fn declared(parser: &mut Parser<'_>) -> Parsed<DeclaredType> {
    nested(parser, 0)
}

fn numbers(parser: &mut Parser<'_>) -> Parsed<Vec<u64>> {
    if is_at_list(parser) { list(parser, Parser::parse_literal_uint) } else { Ok(Vec::new()) }
}

fn digits(parser: &mut Parser<'_>, default: u8) -> Parsed<u8> {
    match numbers(parser)?[..] {
        [] => Ok(default),
        [digits] if digits <= DIGITS_MAX.into() => Ok(u8::try_from(digits).unwrap_or(DIGITS_MAX)),
        _ => unsupported(parser, "more than 6 digits of a second", "use 0 to 6"),
    }
}

fn nested(parser: &mut Parser<'_>, mut depth: usize) -> Parsed<DeclaredType> {
    let (mut ty, mut length) = plain(parser, depth)?;
    loop {
        if depth > NESTING_MAX {
            return fail(parser, format!("cannot nest a type more than {NESTING_MAX} times; flatten the type"));
        }
        let is_required = !eat(parser, "NULL") && eat(parser, "NOT NULL");
        if !eat(parser, "ARRAY") {
            return Ok(DeclaredType { ty, length, is_required });
        }
        (ty, length, depth) = (Type::Array(ty.into()), None, depth + 1);
    }
}

fn plain(parser: &mut Parser<'_>, depth: usize) -> Parsed<(Type, Option<(i64, bool)>)> {
    let name = identifier(parser)?.to_uppercase();
    let ty = match name.as_str() {
        "BOOLEAN" => Type::Boolean,
        "TINYINT" => Type::TinyInt,
        "SMALLINT" => Type::SmallInt,
        "INT" | "INTEGER" => Type::Int,
        "BIGINT" => Type::BigInt,
        "FLOAT" | "REAL" => Type::Float,
        "DOUBLE" => {
            eat(parser, "PRECISION");
            Type::Double
        }
        "DECIMAL" | "DEC" | "NUMERIC" => {
            let given: Vec<u8> = numbers(parser)?.into_iter().map(|it| it.try_into().unwrap_or(u8::MAX)).collect();
            match given[..] {
                [] => Type::Decimal(10, 0),
                [precision @ 1..=PRECISION_MAX] => Type::Decimal(precision, 0),
                [precision @ 1..=PRECISION_MAX, scale] if scale <= precision => Type::Decimal(precision, scale),
                _ => return fail(parser, "invalid DECIMAL: the precision is 1 to 38, and the scale at most as much"),
            }
        }
        "STRING" => Type::String,
        "CHAR" | "CHARACTER" | "VARCHAR" => {
            let is_padded = name != "VARCHAR";
            let length = numbers(parser)?.first().map(|length| (*length).try_into().unwrap_or(i64::MAX));
            return Ok((Type::String, length.or(is_padded.then_some(1)).map(|length| (length, is_padded))));
        }
        "BYTES" | "BINARY" | "VARBINARY" => numbers(parser).map(|_| Type::Bytes)?,
        "DATE" => Type::Date,
        "TIME" => {
            let digits = digits(parser, 0)?;
            eat(parser, "WITHOUT TIME ZONE");
            Type::Time(digits)
        }
        "TIMESTAMP_LTZ" => Type::TimestampLtz(digits(parser, DIGITS_MAX)?),
        "TIMESTAMP" => {
            let digits = digits(parser, DIGITS_MAX)?;
            eat(parser, "WITHOUT TIME ZONE");
            if eat(parser, "WITH LOCAL TIME ZONE") { Type::TimestampLtz(digits) } else { Type::Timestamp(digits) }
        }
        "ARRAY" | "MAP" | "MULTISET" | "ROW" if depth < NESTING_MAX => with_parts(parser, &name, depth + 1)?,
        "ARRAY" | "MAP" | "MULTISET" | "ROW" => {
            return fail(parser, format!("cannot nest a type more than {NESTING_MAX} times; flatten the type"));
        }
        _ => {
            parser.prev_token();
            return unsupported(parser, &format!("the type {name}"), "docs/sql-language.md lists the types");
        }
    };
    Ok((ty, None))
}

fn with_parts(parser: &mut Parser<'_>, name: &str, depth: usize) -> Parsed<Type> {
    let has_parentheses = name == "ROW" && parser.consume_token(&Token::LParen);
    if !has_parentheses {
        parser.expect_token(&Token::Lt)?;
    }
    let ty = match name {
        "ARRAY" => Type::Array(nested(parser, depth)?.ty.into()),
        "MULTISET" => Type::Map(nested(parser, depth)?.ty.into(), Type::Int.into()),
        "MAP" => {
            let key = nested(parser, depth)?.ty;
            parser.expect_token(&Token::Comma)?;
            Type::Map(key.into(), nested(parser, depth)?.ty.into())
        }
        _ => Type::Row(parser.parse_comma_separated(|parser| {
            let field = Field::new(identifier(parser)?, nested(parser, depth)?.ty);
            // The field's description.
            if matches!(parser.peek_token_ref().token, Token::SingleQuotedString(_)) {
                parser.advance_token();
            }
            Ok(field)
        })?),
    };
    parser.expect_token(if has_parentheses { &Token::RParen } else { &Token::Gt }).map(|_| ty)
}
