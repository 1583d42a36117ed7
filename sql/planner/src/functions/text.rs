//! Functions of strings. Positions count characters from 1.

use bumpalo::Bump;

use super::call::Param::{Boolean, Integer, Text};
use super::call::{Call, Definition, Function, count, new_text, strict, with_nulls};
use crate::data::{Type, Value};
use crate::{Result, refuse};

/// The length of the longest record.
const RESULT_BYTES_MAX: usize = 64 << 20;

pub(super) const FUNCTIONS: &[(&str, Definition)] = &[
    ("CONCAT ||", |call| {
        call.takes_many(Text, 1)?;
        strict(Type::String, |args, arena| Ok(join(args.iter().copied(), b"", arena)))
    }),
    ("CONCAT_WS", |call| {
        call.takes_many(Text, 2)?;
        with_nulls(Type::String, |args, arena| {
            let parts = args[1..].iter().copied().filter(|part| !part.is_null());
            Ok(if args[0].is_null() { Value::Null } else { join(parts, args[0].bytes(), arena) })
        })
    }),
    ("UPPER", |call| letter_case(call, <[u8]>::make_ascii_uppercase, str::to_uppercase)),
    ("LOWER", |call| letter_case(call, <[u8]>::make_ascii_lowercase, str::to_lowercase)),
    ("REVERSE", |call| mapping(call, |text| text.chars().rev().collect())),
    ("INITCAP", |call| mapping(call, capitalize)),
    ("CHAR_LENGTH CHARACTER_LENGTH", |call| {
        call.takes(&[Text], 0)?;
        strict(Type::Int, |args, _| {
            let bytes = args[0].bytes();
            Ok(count(if bytes.is_ascii() { bytes.len() } else { args[0].text().chars().count() }))
        })
    }),
    ("SUBSTRING SUBSTR", |call| {
        call.takes(&[Text, Integer, Integer], 1)?;
        strict(Type::String, |args, _| {
            Ok(substring(args[0].text(), args[1].int(), args.get(2).map(|it| it.int())).into())
        })
    }),
    ("LEFT RIGHT", |call| {
        call.takes(&[Text, Integer], 0)?;
        let is_left = call.name == "LEFT";
        strict(Type::String, move |args, _| {
            let (text, wanted) = (args[0].text(), args[1].int().max(0));
            Ok(if is_left { split(text, wanted).0 } else { split(text, length(text) - wanted).1 }.into())
        })
    }),
    ("TRIM BTRIM LTRIM RTRIM", |call| {
        call.takes(&[Text, Text], 1)?;
        let (trims_start, trims_end) = (call.name != "RTRIM", call.name != "LTRIM");
        strict(Type::String, move |args, _| {
            let letters = args.get(1).map_or(" ", |letters| letters.text());
            let text = args[0].text().trim_start_matches(|letter| trims_start && letters.contains(letter));
            Ok(text.trim_end_matches(|letter| trims_end && letters.contains(letter)).into())
        })
    }),
    ("LPAD RPAD", pad),
    ("REPEAT", |call| {
        call.takes(&[Text, Integer], 0)?;
        strict(Type::String, |args, arena| {
            new_text(&args[0].text().repeat(limited(args[1].int(), args[0].bytes().len())?), arena)
        })
    }),
    ("REPLACE", |call| {
        call.takes(&[Text; 3], 0)?;
        strict(Type::String, |args, arena| new_text(&args[0].text().replace(args[1].text(), args[2].text()), arena))
    }),
    ("LOCATE POSITION", |call| {
        call.takes(&[Text, Text, Integer], 1)?;
        strict(Type::Int, |args, _| Ok(locate(args[0].text(), args[1].text(), args.get(2).map_or(1, |it| it.int()))))
    }),
    ("INSTR", |call| {
        call.takes(&[Text, Text], 0)?;
        strict(Type::Int, |args, _| Ok(locate(args[1].text(), args[0].text(), 1)))
    }),
    ("OVERLAY", |call| {
        call.takes(&[Text, Text, Integer, Integer], 1)?;
        strict(Type::String, |args, arena| {
            let (text, new, start) = (args[0].text(), args[1].text(), args[2].int());
            if start < 1 || start > length(text) {
                return Ok(args[0]);
            }
            let (before, rest) = split(text, start - 1);
            let replaced = args.get(3).map_or(length(new), |replaced| replaced.int());
            new_text(&[before, new, split(rest, replaced).1].concat(), arena)
        })
    }),
    ("ASCII", |call| {
        call.takes(&[Text], 0)?;
        strict(Type::Int, |args, _| Ok(Value::Int(args[0].bytes().first().map_or(0, |byte| byte.cast_signed().into()))))
    }),
    ("CHR", |call| {
        call.takes(&[Integer], 0)?;
        strict(Type::String, |args, arena| {
            new_text(&u8::try_from(args[0].int() % 256).ok().map(char::from).into_iter().collect::<String>(), arena)
        })
    }),
    ("STARTSWITH ENDSWITH", |call| {
        call.takes(&[Text; 2], 0)?;
        let test = if call.name == "STARTSWITH" { <[u8]>::starts_with } else { <[u8]>::ends_with };
        strict(Type::Boolean, move |args, _| Ok(test(args[0].bytes(), args[1].bytes()).into()))
    }),
    ("SPLIT_INDEX", |call| {
        call.takes(&[Text, Text, Integer], 0)?;
        strict(Type::String, |args, _| {
            let index = usize::try_from(args[2].int()).ok().filter(|_| !args[0].bytes().is_empty());
            let part = index.and_then(|index| match args[1].bytes() {
                [] => args[0].text().split(char::is_whitespace).nth(index).map(Value::of_text),
                [letter] => args[0].bytes().split(|byte| byte == letter).nth(index).map(Value::Bytes),
                _ => args[0].text().split(args[1].text()).nth(index).map(Value::of_text),
            });
            Ok(part.into())
        })
    }),
    ("SPLIT", |call| {
        call.takes(&[Text; 2], 0)?;
        strict(Type::Array(Type::String.into()), |args, arena| {
            let (text, separator) = (args[0].text(), args[1].text());
            let parts =
                text.split(separator).filter(|part| !part.is_empty() || !separator.is_empty() && !text.is_empty());
            Ok(Value::nest(&parts.map(Value::of_text).collect::<Vec<_>>(), arena))
        })
    }),
    // Cuts the result of a cast to `CHAR(n)` or `VARCHAR(n)`, and pads the former.
    ("fit", |call| {
        call.takes(&[Text, Integer, Boolean], 0)?;
        strict(Type::String, |args, arena| {
            let text = split(args[0].text(), args[1].int()).0;
            let missing = if args[2].is_true() { limited(args[1].int() - length(text), 1)? } else { 0 };
            if missing == 0 { Ok(text.into()) } else { new_text(&(text.to_owned() + &" ".repeat(missing)), arena) }
        })
    }),
    // Nexmark's function.
    ("count_char", |call| {
        call.takes(&[Text; 2], 0)?;
        with_nulls(Type::BigInt, |args, _| match (args[0], args[1]) {
            (Value::Bytes(text), Value::Bytes([wanted, ..])) => {
                Ok(count(text.iter().filter(|it| *it == wanted).count()))
            }
            _ => Ok(Value::Int(0)),
        })
    }),
];

fn mapping(call: &mut Call<'_>, function: fn(&str) -> String) -> Result<Function> {
    call.takes(&[Text], 0)?;
    strict(Type::String, move |args, arena| new_text(&function(args[0].text()), arena))
}

fn letter_case(call: &mut Call<'_>, of_ascii: fn(&mut [u8]), of_any: fn(&str) -> String) -> Result<Function> {
    call.takes(&[Text], 0)?;
    strict(Type::String, move |args, arena| {
        if !args[0].bytes().is_ascii() {
            return new_text(&of_any(args[0].text()), arena);
        }
        let bytes = arena.alloc_slice_copy(args[0].bytes());
        of_ascii(bytes);
        Ok(Value::Bytes(bytes))
    })
}

pub(super) fn join<'a>(parts: impl Iterator<Item = Value<'a>>, separator: &[u8], arena: &'a Bump) -> Value<'a> {
    let mut joined = bumpalo::collections::Vec::new_in(arena);
    for (index, part) in parts.enumerate() {
        joined.extend_from_slices_copy(&[if index > 0 { separator } else { &[] }, part.bytes()]);
    }
    Value::Bytes(joined.into_bump_slice())
}

fn capitalize(text: &str) -> String {
    let mut is_in_word = false;
    let convert = |letter: char| match std::mem::replace(&mut is_in_word, letter.is_ascii_alphanumeric()) {
        true => letter.to_ascii_lowercase(),
        false => letter.to_ascii_uppercase(),
    };
    text.chars().map(convert).collect()
}

fn length(text: &str) -> i64 {
    count(text.chars().count()).int()
}

/// Splits behind `letters` characters.
fn split(text: &str, letters: i64) -> (&str, &str) {
    let at = text.char_indices().nth(usize::try_from(letters).unwrap_or(0));
    text.split_at(at.map_or(text.len(), |(at, _)| at))
}

/// A negative start counts from the end.
fn substring(text: &str, start: i64, wanted: Option<i64>) -> Option<&str> {
    let skipped = if start < 0 { length(text).saturating_add(start) } else { (start - 1).max(0) };
    let rest = if skipped < 0 { "" } else { split(text, skipped).1 };
    wanted.map_or(Some(rest), |wanted| (wanted >= 0).then(|| split(rest, wanted).0))
}

fn locate(part: &str, text: &str, start: i64) -> Value<'static> {
    if part.is_empty() {
        return Value::Int(1);
    }
    let (before, rest) = split(text, start.saturating_sub(1));
    Value::Int(rest.find(part).map_or(0, |at| length(before) + length(&rest[..at]) + 1))
}

/// Checks how often a text of `bytes` is to be repeated.
fn limited(times: i64, bytes: usize) -> Result<usize> {
    let times = usize::try_from(times).unwrap_or(0);
    if times.saturating_mul(bytes.max(1)) > RESULT_BYTES_MAX {
        refuse!("cannot make a string of more than {} MiB; check the length", RESULT_BYTES_MAX >> 20);
    }
    Ok(times)
}

fn pad(call: &mut Call<'_>) -> Result<Function> {
    call.takes(&[Text, Integer, Text], 0)?;
    let is_left = call.name == "LPAD";
    strict(Type::String, move |args, arena| {
        let (wanted, filler) = (args[1].int(), args[2].text());
        if wanted < 0 || filler.is_empty() {
            return Ok(Value::Null);
        }
        let text = split(args[0].text(), wanted).0;
        let filling: String = filler.chars().cycle().take(limited(wanted - length(text), 1)?).collect();
        new_text(&if is_left { [&filling, text] } else { [text, &filling] }.concat(), arena)
    })
}
