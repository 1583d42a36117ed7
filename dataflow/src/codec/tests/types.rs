//! Typical user types, with sample values.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque};
use std::fmt::Debug;
use std::num::{NonZeroU8, Wrapping};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::attributes::*;
use crate::function::Either;
use crate::record::Data;

pub(super) trait PerTypeTest {
    fn go<T: Data + PartialEq + Debug>(&mut self, values: Vec<T>);
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Unit;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Newtype(pub(super) u32);

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Pair(u32, String);

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) enum PlainEnum {
    Unit,
    Newtype(Option<u8>),
    Tuple(u8, String),
    Struct { a: u8, b: Option<Box<PlainEnum>> },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) enum Colour {
    Red,
    Green,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Tree {
    number: u64,
    children: Vec<Tree>,
    next: Option<Box<Tree>>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
enum Expression {
    Sum(Box<Expression>, Box<Expression>),
    Not(Box<Expression>),
    Other { either: Either<Box<Expression>, Colour> },
    Number(i64),
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct Floats(f32, f64);

/// Compares bits, so that NaN equals itself.
impl PartialEq for Floats {
    fn eq(&self, other: &Self) -> bool {
        (self.0.to_bits(), self.1.to_bits()) == (other.0.to_bits(), other.1.to_bits())
    }
}

fn text(text: &str) -> String {
    text.to_owned()
}

/// Checks types that are encoded by field position.
pub(super) fn plain(way: &mut impl PerTypeTest) {
    way.go(vec![(u8::MAX, i8::MIN, u16::MAX, i16::MIN, u32::MAX, i32::MIN, u64::MAX, i64::MIN)]);
    way.go(vec![(u128::MAX, i128::MIN), (0, -1), (7, 7)]);
    way.go(vec![Floats(f32::INFINITY, f64::NEG_INFINITY), Floats(f32::NAN, f64::NAN), Floats(-0.0, 0.1)]);
    way.go(vec![(true, 'a'), (false, 'é')]);
    way.go(vec![text(""), text("word"), text("\0\u{1F980}")]);
    way.go(vec![None, Some(None), Some(Some(3u8))]);
    way.go(vec![None, Some(())]);
    way.go(vec![Unit]);
    way.go(vec![Newtype(3), Newtype(0)]);
    way.go(vec![Pair(1, text("a"))]);
    let inner = PlainEnum::Struct { a: 1, b: Some(Box::new(PlainEnum::Unit)) };
    way.go(vec![
        PlainEnum::Unit,
        PlainEnum::Newtype(Some(1)),
        PlainEnum::Newtype(None),
        PlainEnum::Tuple(1, text("b")),
        inner,
    ]);
    let leaf = |number| Tree { number, children: Vec::new(), next: None };
    way.go(vec![leaf(0), Tree { number: 1, children: vec![leaf(2), leaf(3)], next: Some(Box::new(leaf(4))) }]);
    let number = |number| Box::new(Expression::Number(number));
    let other = Expression::Other { either: Either::Left(number(-3)) };
    way.go(vec![Expression::Sum(number(1), Box::new(Expression::Not(number(2)))), other]);
    way.go(vec![Ok(1u8), Err(text("no"))]);
    way.go(vec![BTreeMap::from([((1u8, 'a'), vec![1.5f64]), ((2, 'b'), vec![])]), BTreeMap::new()]);
    way.go(vec![BTreeMap::from([(vec![1u8], Some(1u8)), (vec![], None)])]);
    way.go(vec![HashMap::from([(Some(Colour::Red), 1u8), (None, 2)])]);
    way.go(vec![HashSet::from([text("a"), text("b")]), HashSet::new()]);
    way.go(vec![(BTreeSet::from([1u8]), VecDeque::from([1u8, 2]))]);
    way.go(vec![([7u8; 32], [[1i16, -1]; 3])]);
    way.go(vec![(NonZeroU8::MAX, Wrapping(3u8), 1u8..4, std::cmp::Reverse(1u8))]);
    way.go(vec![Duration::from_millis(1500), Duration::MAX]);
    way.go(vec![std::time::UNIX_EPOCH + Duration::from_secs(5)]);
    way.go(vec!["127.0.0.1:80".parse::<std::net::SocketAddr>().unwrap(), "[::1]:80".parse().unwrap()]);
    way.go(vec![uuid::Uuid::from_u128(7)]);
    way.go(vec![std::path::PathBuf::from("/a/é")]);
    way.go(vec![bytes::Bytes::from_static(b"\xff\0"), bytes::Bytes::new()]);
    way.go(vec![chrono::DateTime::UNIX_EPOCH]);
    way.go(vec![(chrono::NaiveDate::MIN, chrono::NaiveTime::MIN)]);
    way.go(vec![RenamedFields::default(), RenamedFields { total: 3, first_name: text("a") }]);
    way.go(vec![AsymmetricRenames { first_name: Some(text("a")), last_name: text("b") }]);
    way.go(vec![SkippedField { number: 3, hidden: 0 }]);
    way.go(vec![Email::try_from(text("someone@example.org")).unwrap()]);
    way.go(vec![Seconds { at: Duration::from_secs(3) }]);
}

/// Checks types that need field names or that bitcode does not support.
pub(super) fn described(way: &mut impl PerTypeTest) {
    let click = Event::Click { user: text("a"), page: None };
    way.go(vec![
        click.clone(),
        Event::Purchase { user: text("b"), cents: 7 },
        Event::Pair(TwoFields { a: 1, b: 2 }),
        Event::End,
    ]);
    way.go(vec![
        AdjacentlyTagged::Number(1),
        AdjacentlyTagged::Word(text("a")),
        AdjacentlyTagged::Two(1, 2),
        AdjacentlyTagged::Fields { a: 1 },
        AdjacentlyTagged::End,
    ]);
    way.go(vec![
        Untagged::Number(-1),
        Untagged::Colour(Colour::Green),
        Untagged::Text(text("a")),
        Untagged::Fields { a: 1 },
    ]);
    way.go(vec![Untagged::List(vec![1.5, f64::INFINITY]), Untagged::End]);
    way.go(vec![FlattenedFields {
        number: 1,
        two: TwoFields { a: 1, b: 2 },
        rest: BTreeMap::from([(text("c"), json!([1, null]))]),
    }]);
    way.go(vec![FlatEvent { id: 1, event: click }, FlatEvent { id: 2, event: Event::End }]);
    way.go(vec![Tagged { number: 1 }]);
    way.go(vec![OmittedFields::default(), OmittedFields { a: Some(1), list: vec![1], b: 2 }]);
    way.go(vec![PairWithSkippedField(1, None), PairWithSkippedField(2, Some(3))]);
    way.go(vec![
        ReadOrWriteOnlyFields { user: 1, card: 0, amount: 7, number: 0 },
        ReadOrWriteOnlyFields { user: 2, card: 0, amount: 8, number: 0 },
    ]);
    way.go(vec![WriteOnlyFieldRecord { secret: 0, amount: 7 }]);
    way.go(vec![ReadOnlyFieldRecord { amount: 7, number: 0 }]);
    way.go(vec![UnknownLengthList { numbers: vec![2, 4] }]);
    way.go(vec![
        Value::Null,
        json!(true),
        json!(-1),
        json!(1.5),
        json!("a"),
        json!([1, "a"]),
        json!({"a": {"b": null}}),
    ]);
    way.go(vec![None, Some(Value::Null), Some(json!(1))]);
    way.go(vec![serde_json::Map::from_iter([(text("a"), json!(1))])]);
    way.go(vec![serde_json::Number::from(3), serde_json::Number::from_f64(0.1).unwrap()]);
    way.go(vec![rust_decimal::Decimal::new(12345, 2), rust_decimal::Decimal::MIN]);
    way.go(vec![(rust_decimal::Decimal::ONE, [None, Some(None), Some(Some(3u8))])]);
    way.go(vec![HashMap::from([((Colour::Red, 1u8), json!(1))]), HashMap::new()]);
    way.go(vec![Either::Left(json!(1)), Either::Right(uuid::Uuid::from_u128(7))]);
    way.go(vec![(i128::MIN, u128::MAX, json!(1), f32::MIN, "10.0.0.1".parse::<std::net::IpAddr>().unwrap())]);
    way.go(vec![vec![(); 70_000]]);
    way.go(vec![ManyVariants::V0, ManyVariants::V255, ManyVariants::V256]);
}
