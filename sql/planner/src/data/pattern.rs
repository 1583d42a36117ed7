//! Java's patterns of dates and times, such as `yyyy-MM-dd HH:mm`.

use std::fmt::{self, Write};

use super::time::{self, DAY, HOUR, MINUTE, SECOND, Scanner};
use crate::{Result, refuse};

const MONTHS: [&str; 12] = [
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
];
const WEEKDAYS: [&str; 7] = ["Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday", "Sunday"];
const LETTERS: &str = "yuMdDEaHhmsSXZ";

#[derive(Debug, Clone)]
enum Piece {
    Text(char),
    /// With the number of its repetitions.
    Letter(char, usize),
}

#[derive(Debug, Clone)]
pub struct TimePattern(Vec<Piece>);

impl TimePattern {
    pub fn new(pattern: &str) -> Result<Self> {
        let (mut pieces, mut letters, mut is_quoted) = (Vec::new(), pattern.chars().peekable(), false);
        while let Some(letter) = letters.next() {
            if letter == '\'' && letters.next_if_eq(&'\'').is_none() {
                is_quoted = !is_quoted;
            } else if is_quoted || !(letter.is_ascii_alphabetic() || "[]".contains(letter)) {
                pieces.push(Piece::Text(letter));
            } else if LETTERS.contains(letter) {
                pieces.push(Piece::Letter(letter, 1 + std::iter::from_fn(|| letters.next_if_eq(&letter)).count()));
            } else {
                let hint = if letter == 'Y' { "the calendar's year is y" } else { "put other text in quotes" };
                refuse!("cannot use {letter:?} in the pattern {pattern:?}: the letters are {LETTERS}; {hint}");
            }
        }
        Ok(Self(pieces))
    }

    /// Writes the time of a clock that is `offset` ahead of UTC.
    pub fn format(&self, local: i64, offset: i64, out: &mut impl Write) -> Result<()> {
        let civil = time::to_civil(local)?;
        let name = |name: &'static str, count| if count > 3 { name } else { &name[..3] };
        for piece in &self.0 {
            // Writing to a string cannot fail.
            let _ = match *piece {
                Piece::Text(letter) => out.write_char(letter),
                Piece::Letter('M', count @ 3..) => out.write_str(name(MONTHS[civil.month() as usize - 1], count)),
                Piece::Letter('E', count) => {
                    out.write_str(name(WEEKDAYS[civil.weekday().to_monday_zero_offset() as usize], count))
                }
                Piece::Letter('a', _) => out.write_str(if civil.hour() < 12 { "AM" } else { "PM" }),
                Piece::Letter('S', count) => {
                    write!(out, "{:0<count$.count$}", format!("{:06}", local.rem_euclid(SECOND)))
                }
                Piece::Letter('X', _) if offset == 0 => out.write_char('Z'),
                Piece::Letter(letter @ ('X' | 'Z'), count) => {
                    let (sign, minutes) = (if offset < 0 { '-' } else { '+' }, offset.abs() / MINUTE);
                    match (letter, count, minutes % 60) {
                        ('X', 1, 0) => write!(out, "{sign}{:02}", minutes / 60),
                        ('X', 3, rest) => write!(out, "{sign}{:02}:{rest:02}", minutes / 60),
                        (_, _, rest) => write!(out, "{sign}{:02}{rest:02}", minutes / 60),
                    }
                }
                Piece::Letter(letter, count) => {
                    let number: i16 = match letter {
                        'y' | 'u' if count == 2 => civil.year() % 100,
                        'y' | 'u' => civil.year(),
                        'M' => civil.month().into(),
                        'd' => civil.day().into(),
                        'D' => civil.day_of_year(),
                        'H' => civil.hour().into(),
                        'h' => ((civil.hour() + 11) % 12 + 1).into(),
                        'm' => civil.minute().into(),
                        _ => civil.second().into(),
                    };
                    write_padded(number, count, out)
                }
            };
        }
        Ok(())
    }

    /// Returns the clock's time, and the offset if the pattern has one. `None`: the text does not match.
    pub fn parse(&self, text: &str) -> Option<(i64, Option<i64>)> {
        let mut scanner = Scanner(text.as_bytes());
        let [mut year, mut month, mut day] = [1970, 1, 1];
        let [mut further_days, mut hour, mut minute, mut second, mut fraction, mut afternoon] = [0; 6];
        let mut offset = None;
        for piece in &self.0 {
            match *piece {
                Piece::Text(letter) => scanner.eat(letter.encode_utf8(&mut [0; 4]).as_bytes()).then_some(())?,
                Piece::Letter('y' | 'u', 2) => year = 2000 + scanner.number(2)?,
                Piece::Letter('y' | 'u', _) => year = scanner.number(4)?,
                Piece::Letter('M', 3..) => month = 1 + named(&mut scanner, &MONTHS)?,
                Piece::Letter('M', _) => month = scanner.number(2)?,
                Piece::Letter('d', _) => day = scanner.number(2)?,
                Piece::Letter('D', _) => further_days = scanner.number(3).filter(|day| (1..=366).contains(day))? - 1,
                Piece::Letter('E', _) => named(&mut scanner, &WEEKDAYS).map(drop)?,
                Piece::Letter('a', _) => afternoon = named(&mut scanner, &["AM", "PM"])?,
                Piece::Letter('H', _) => hour = scanner.number(2)?,
                Piece::Letter('h', _) => hour = scanner.number(2).filter(|hour| *hour <= 12)? % 12,
                Piece::Letter('m', _) => minute = scanner.number(2)?,
                Piece::Letter('s', _) => second = scanner.number(2)?,
                Piece::Letter('S', count) => fraction = scanner.fraction(count)?,
                Piece::Letter(..) => offset = Some(scanner.offset()?),
            }
        }
        let clock = time::time_of_day(hour, minute, second)? + if hour < 12 { 12 * HOUR * afternoon } else { 0 };
        let local = time::start_of_day(year, month, day)? + further_days * DAY + clock + fraction;
        scanner.0.is_empty().then_some((local, offset))
    }
}

/// Spares the usual widths the cost of `write!`.
#[inline]
fn write_padded(number: i16, width: usize, out: &mut impl Write) -> fmt::Result {
    let digit = |number: i16| char::from(b'0' + (number % 10).to_le_bytes()[0]);
    match (width, number) {
        (2, 0..100) => [number / 10, number].into_iter().try_for_each(|part| out.write_char(digit(part))),
        (4, 0..10_000) => write_padded(number / 100, 2, out).and_then(|()| write_padded(number % 100, 2, out)),
        _ => write!(out, "{number:0width$}"),
    }
}

/// Reads a name or its first three letters, in either case. Returns its index.
fn named(scanner: &mut Scanner<'_>, names: &[&str]) -> Option<i64> {
    (0..).zip(names).find_map(|(index, name)| {
        let begins = |length: &usize| {
            scanner.0.get(..*length).is_some_and(|start| start.eq_ignore_ascii_case(&name.as_bytes()[..*length]))
        };
        let length = [name.len(), name.len().min(3)].into_iter().find(begins)?;
        scanner.0 = &scanner.0[length..];
        Some(index)
    })
}
