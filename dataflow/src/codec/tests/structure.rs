//! Tests that a type's digest shows each change that the wire form would misread.

use std::collections::{BTreeMap, HashMap, VecDeque};

use expect_test::expect;
use serde::{Deserialize, Serialize};

use crate::codec::digest;

/// Returns the text and the digest of each group's type `T`, so that all types have the same name.
macro_rules! versions {
    ($({ $($item:item)* })*) => {
        [$({
            $(#[derive(Clone, Serialize, Deserialize)] $item)*
            (stringify!($($item)*), digest::<T>())
        }),*]
    };
}

#[test]
fn all_versions_of_a_type_have_different_digests() {
    let versions = versions! {
        { struct T { a: u32 } }
        { struct T { a: i32 } }
        { struct T { a: f32 } }
        { struct T { a: u64 } }
        { struct T { a: char } }
        { struct T { a: u8 } }
        { struct T { a: bool } }
        { struct T { a: u32, b: u32 } }
        { struct T { b: u32, a: u32 } }
        { struct T { a: u32, c: u32 } }
        { struct T { a: u32, b: u32, #[serde(default)] c: u32 } }
        { struct T { #[serde(alias = "b")] a: u32, c: u32 } }
        { struct T { #[serde(skip)] _a: u32, b: u32 } }
        { struct T(Option<u8>); }
        { struct T(Option<i8>); }
        { struct T(Option<Option<u8>>); }
        { struct T(Vec<u8>); }
        { struct T(String); }
        { struct T(bytes::Bytes); }
        { struct T(Vec<Vec<u8>>); }
        { struct T(Vec<Option<u8>>); }
        { struct T(Option<Vec<u8>>); }
        { struct T([u8; 2]); }
        { struct T([u8; 3]); }
        { struct T((u8, u8), u8); }
        { struct T(u8, (u8, u8)); }
        { struct T(BTreeMap<u8, i8>); }
        { struct T(BTreeMap<i8, u8>); }
        { struct T(chrono::NaiveDate, u8); }
        { struct T(chrono::NaiveDate, i8); }
        { struct T(std::net::IpAddr); }
        { struct T(std::num::NonZeroU8); }
        { enum T { A, B } }
        { enum T { B, A } }
        { enum T { A, B, C } }
        { enum T { A, C, B } }
        { enum T { #[serde(alias = "B")] A, C } }
        { enum T { C, #[serde(alias = "B")] A } }
        { enum T { #[serde(alias = "B")] A, D, C } }
        { enum T { #[serde(alias = "B")] A, C(u8, Vec<U>) } enum U { #[serde(alias = "E")] D, F(u8) } }
        { enum T { #[serde(alias = "B")] A, C(u8, Vec<U>) } enum U { #[serde(alias = "E")] D, F(i8) } }
        { enum T { A(u8), B } }
        { enum T { A, B(u8) } }
        { enum T { A, B(i8) } }
        { enum T { A, B(u8, u8) } }
        { enum T { A, B { a: u8, b: u8 } } }
        { enum T { A, B { b: u8, a: u8 } } }
        { enum T { A, B(Vec<U>) } enum U { A, B(Option<V>) } struct V { a: u8, b: u8 } }
        { enum T { A, B(Vec<U>) } enum U { A, B(Option<V>) } struct V { b: u8, a: u8 } }
        { struct T(U<u8>, U<u8>); enum U<X> { A, B(X) } }
        { struct T(U<u8>, U<i8>); enum U<X> { A, B(X) } }
        { enum T { A(Box<T>, Box<T>), B(u8) } }
        { enum T { A(Box<T>, Box<T>), B(i8) } }
        { struct T(Vec<U>); struct U(u8, Vec<V>); struct V(i8, Vec<U>); }
        { struct T(Vec<U>); struct U(u8, Vec<V>); struct V(i8, Vec<V>); }
    };
    for (index, (text, digest)) in versions.iter().enumerate() {
        assert!(digest.is_some(), "{text}");
        assert_eq!(versions[..index].iter().find(|(_, other)| other == digest), None, "{text}");
    }
}

#[test]
fn names_of_types_and_kinds_of_containers_do_not_count() {
    let [(_, one), (_, other)] = versions! {
        { struct T(Vec<U>, BTreeMap<u8, u8>); struct U { a: u8 } }
        { struct T(VecDeque<Box<V>>, HashMap<u8, u8>); struct V { a: u8 } }
    };
    assert_eq!(one.unwrap(), other.unwrap());
}

#[test]
fn a_type_with_an_unreachable_part_has_no_digest() {
    let versions = versions! {
        { struct T(serde_json::Value); }
        { enum T { A, B(Vec<serde_json::Value>) } }
        { #[serde(untagged)] enum T { A(u8), B(String) } }
        { struct T { #[serde(flatten)] a: U } struct U { b: u8 } }
        { struct T(Option<U>); enum U {} }
    };
    assert_eq!(versions.iter().find(|(_, digest)| digest.is_some()), None);
}

/// Durable bytes: with other digests, an upgrade to this release could not read finished subtasks' snapshots.
#[test]
fn the_digest_of_a_type_never_changes() {
    let [(_, digest)] = versions! {
        { enum T { A, B(Box<T>), C { a: Vec<T>, b: BTreeMap<String, U> } } struct U(Option<i64>, f64, bool, u8); }
    };
    expect!["Some(StructureDigest([187, 198, 21, 4, 36, 130, 182, 207]))"].assert_eq(&format!("{digest:?}"));
}
