//! Tests of the evidence that values change in their encoding.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::time::Duration;

use chrono::{DateTime, Utc};
use rust_decimal::Decimal;
use serde::Deserializer;

use super::*;
use crate::codec::loss::LossKind::{self, Altered, Possible, Reset, Unwritten};

macro_rules! data {
    ($($item:item)*) => { $(#[allow(dead_code, reason = "some fields are only written")] #[derive(Clone, Serialize, Deserialize)] $item)* };
}

fn to_cents<'de, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
    u64::deserialize(from).map(|euros| euros * 100)
}

data! {
    struct Dense(String, u32, u32, Option<Duration>);
    struct Padded { name: String, #[serde(alias = "count")] visits: u32, is_vip: bool, at: Option<DateTime<Utc>> }
    struct Money { total: Decimal, #[serde(default, skip_serializing_if = "Option::is_none")] coupon: Option<String> }
    struct Millis { id: u8, #[serde(with = "chrono::serde::ts_milliseconds")] at: DateTime<Utc> }
    struct Nanos { id: u8, #[serde(with = "chrono::serde::ts_nanoseconds")] at: DateTime<Utc> }
    #[serde(tag = "type")] struct TaggedStruct { name: String, count: u8 }
    #[serde(tag = "t", content = "c")] enum Adjacent { Closed, Open(String) }
    struct Flat<T> { id: u8, #[serde(flatten)] rest: T }
    struct Skipping { name: String, #[serde(skip)] sum: u32 }
    struct SkippingBesideMoney { total: Decimal, #[serde(skip)] sum: u64 }
    struct SkippedFlag { id: u64, cents: u32, #[serde(skip)] is_checked: bool }
    struct SkippedInPadding { id: u64, cents: u32, #[serde(skip)] mark: u8 }
    struct Computed { price: u64, quantity: u16, #[serde(skip_deserializing)] total: u32 }
    struct Secret { id: u64, cents: u32, #[serde(skip_serializing, default)] pin: u16 }
    struct Cents { #[serde(deserialize_with = "to_cents")] price: u64 }
    #[serde(tag = "type")] enum TaggedCents { Sale { #[serde(deserialize_with = "to_cents")] price: u64 } }
}

fn kind<T: Data>() -> Option<LossKind> {
    AnyType::of::<T>().loss().map(|loss| loss.kind)
}

fn assert_found<T: Data>(kind: LossKind, words: &str) {
    let loss = AnyType::of::<T>().loss().unwrap();
    assert!(loss.kind == kind && loss.finding.contains(words), "{loss:?}");
}

#[test]
fn whole_types_leave_no_evidence() {
    assert_eq!(kind::<(u8, Option<Box<Dense>>, Vec<Dense>)>(), None);
    let kinds = [
        kind::<Padded>(),
        kind::<Money>(),
        kind::<Nanos>(),
        kind::<TaggedStruct>(),
        kind::<Adjacent>(),
        kind::<Flat<Padded>>(),
        kind::<SkippedInPadding>(),
    ];
    assert_eq!(kinds, [Some(Possible); 7]);
}

#[test]
fn real_values_of_whole_types_leave_no_evidence() {
    data! {
        struct Hashed { words: HashSet<String>, counts: HashMap<String, f64>, money: Money, state: Adjacent }
    }
    let words: HashSet<String> = (0..50).map(|number| number.to_string()).collect();
    let counts = words.iter().map(|word| (word.clone(), f64::NAN)).collect();
    let money = Money { total: Decimal::new(150, 2), coupon: None };
    AnyType::of::<Hashed>().examine_real(&Hashed { words, counts, money, state: Adjacent::Closed });
    assert_eq!(kind::<Hashed>(), Some(Possible));
}

#[test]
fn skipped_fields_are_found_at_any_depth() {
    assert_found::<Skipping>(Reset, "Skipping has a field that serde skips");
    assert_found::<Vec<Skipping>>(Reset, "Skipping has a field");
    assert_found::<Result<u8, BTreeMap<u8, Box<Skipping>>>>(Reset, "Skipping has a field");
    assert_found::<SkippingBesideMoney>(Reset, "SkippingBesideMoney has a field");
    assert_found::<SkippedFlag>(Reset, "SkippedFlag has a field");
}

#[test]
fn finding_names_the_field() {
    assert_found::<Computed>(Reset, "the field `total` of");
    assert_found::<Secret>(Reset, "the field `pin` of");
    assert_found::<Option<Cents>>(Altered, "the field `price` of");
}

#[test]
fn real_value_shows_a_loss_in_a_tagged_enum() {
    assert_eq!(kind::<TaggedCents>(), Some(Possible));
    AnyType::of::<TaggedCents>().examine_stored(&TaggedCents::Sale { price: 300 });
    assert_found::<TaggedCents>(Altered, "the field `price` of");
    assert_eq!(worst_in_state(&[]), AnyType::of::<TaggedCents>().loss());
}

#[test]
fn omitted_value_that_is_not_the_default_is_found() {
    fn hundred() -> Option<u64> {
        Some(100)
    }
    data! {
        struct Limits { #[serde(default = "hundred", skip_serializing_if = "Option::is_none")] most: Option<u64> }
    }
    assert_found::<Limits>(Altered, "the field `most` of");
    assert_found::<(Decimal, Vec<Limits>)>(Altered, "the field `most` of");
}

#[test]
fn nested_options_pass_through_a_tagged_enum() {
    #[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
    #[serde(tag = "type")]
    enum Patch {
        Set { limit: Option<Option<Option<u64>>>, extra: Option<serde_json::Value>, unit: Option<()> },
    }
    let patch = |limit| Patch::Set { limit, extra: Some(serde_json::Value::Null), unit: Some(()) };
    let patches = [None, Some(None), Some(Some(None)), Some(Some(Some(1)))].map(patch).to_vec();
    assert_eq!(decode_list::<Vec<Patch>>(&encode_named(&patches).unwrap()).unwrap(), patches);
}

#[test]
fn real_value_that_cannot_be_read_back_is_found() {
    AnyType::of::<Flat<BTreeMap<u64, u8>>>().examine_real(&Flat { id: 1, rest: BTreeMap::from([(2_u64, 3_u8)]) });
    assert_found::<Flat<BTreeMap<u64, u8>>>(Altered, "cannot be read as it was written");
}

#[test]
fn rare_value_is_found_when_it_is_stored() {
    data! {
        #[serde(tag = "type")] enum Event { Seen, Sold(Cents) }
    }
    let mut events = vec![Event::Seen; 1_000];
    encode_named_checked(&events, AnyType::of::<Vec<Event>>()).unwrap();
    assert_eq!(kind::<Vec<Event>>(), Some(Possible));
    events.push(Event::Sold(Cents { price: 3 }));
    encode_named_checked(&events, AnyType::of::<Vec<Event>>()).unwrap();
    assert_found::<Vec<Event>>(Altered, "the field `price` of");
}

#[test]
fn fields_that_hold_more_than_they_store_raise_a_doubt() {
    data! {
        struct Seen { #[serde(with = "chrono::serde::ts_seconds_option")] last: Option<DateTime<Utc>> }
        #[serde(untagged)] enum Payment { Card { id: u64 }, Cash { id: u64 } }
        struct Order { total: Decimal, payment: Option<Payment> }
        struct Stored { name: String }
        #[serde(from = "Stored", into = "Stored")] struct Cached { name: String, hits: u64 }
    }
    data! {
        #[serde(from = "String", into = "String")] struct Named { name: String, total: u64 }
    }
    impl From<String> for Named {
        fn from(name: String) -> Self {
            Self { name, total: 0 }
        }
    }
    impl From<Named> for String {
        fn from(named: Named) -> Self {
            named.name
        }
    }
    impl From<Stored> for Cached {
        fn from(Stored { name }: Stored) -> Self {
            Self { name, hits: 0 }
        }
    }
    impl From<Cached> for Stored {
        fn from(cached: Cached) -> Self {
            Self { name: cached.name }
        }
    }
    assert_found::<Millis>(Unwritten, "the field `at` of");
    assert_found::<Vec<Seen>>(Unwritten, "the field `last` of");
    assert_found::<Payment>(Unwritten, "untagged enum");
    assert_found::<Order>(Unwritten, "the field `payment` of");
    assert_found::<Named>(Unwritten, "smaller type");
    assert_found::<Cached>(Unwritten, "smaller type");
    assert_found::<Option<Cached>>(Unwritten, "smaller type");
    assert_found::<BTreeMap<u8, Cached>>(Unwritten, "smaller type");
}

#[test]
fn wrappers_and_pointers_raise_no_doubt() {
    data! {
        struct Id(u32);
        #[serde(transparent)] struct Name(String);
        struct Wrapped {
            small: Option<Box<Id>>,
            pair: Option<(u8, u16)>,
            twice: Option<Option<u64>>,
            name: Name,
            text: Box<str>,
            since: std::time::SystemTime,
            host: std::net::SocketAddr,
            id: uuid::Uuid,
            free: serde_json::Value,
            share: std::num::NonZeroU16,
        }
    }
    assert_eq!(kind::<Wrapped>(), Some(Possible));
}

#[test]
fn only_sets_and_keys_of_the_program_may_merge() {
    data! {
        #[derive(PartialEq, Eq, PartialOrd, Ord)] struct Id(u32);
        struct Plain { ids: Vec<Id>, by_day: BTreeMap<(u8, String), Id> }
        enum Rare { Empty, Seen(Option<HashSet<u64>>) }
    }
    assert!(!AnyType::of::<Plain>().may_merge());
    assert!(AnyType::of::<Rare>().may_merge());
    assert!(AnyType::of::<BTreeMap<(u8, Id), u8>>().may_merge());
}

#[test]
fn dropped_elements_are_counted_below_variants_and_aliases() {
    data! {
        enum Event<T> { Closed, Open { #[serde(alias = "since")] wait: Duration, tags: Option<T> } }
    }
    let stored = |tags: Vec<u64>| {
        bitcode::serialize(&[Event::Closed, Event::Open { wait: Duration::ZERO, tags: Some(tags) }]).unwrap()
    };
    let hashed = AnyType::of::<[Event<HashSet<u64>>; 2]>();
    assert!(!hashed.drops_elements(&stored((0..15).collect())));
    assert!(hashed.drops_elements(&stored((0..15).chain([3]).collect())));
}
