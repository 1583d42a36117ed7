//! Tests that types which do not round-trip are rejected with a reason.

use serde::{Deserialize, Serialize};

use super::*;
use crate::record::{Error, check};

/// Serialization skips a field that deserialization requires.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Secret {
    #[serde(skip_serializing)]
    secret: u64,
    amount: u64,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
enum I128Enum {
    Number(i128),
}

#[test]
fn undecodable_type_is_detected_without_a_value() {
    let error = check::<Vec<Secret>>().unwrap_err().to_string();
    assert!(error.contains("Secret") && error.contains("missing field `secret`"), "{error}");
    check::<(u64, String)>().unwrap();
    check::<serde_json::Value>().unwrap();
}

/// Deserializes odd numbers but refuses to serialize them.
#[derive(Debug, Clone, PartialEq, Deserialize)]
struct EvenOnlyNumber(u64);

impl Serialize for EvenOnlyNumber {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.0 % 2 == 1 { Err(serde::ser::Error::custom("it is odd")) } else { self.0.serialize(serializer) }
    }
}

#[test]
fn encoding_fails_per_value_and_not_for_the_whole_type() {
    check::<EvenOnlyNumber>().unwrap();
    assert_eq!(decode::<EvenOnlyNumber>(&encode(&vec![EvenOnlyNumber(2)]).unwrap()).unwrap(), [EvenOnlyNumber(2)]);
    let error = encode(&vec![EvenOnlyNumber(1)]).unwrap_err().to_string();
    assert!(error.contains("EvenOnlyNumber") && error.contains("it is odd"), "{error}");
}

#[test]
fn value_can_fail_encoding_although_its_type_passed_the_check() {
    check::<I128Enum>().unwrap();
    let error = encode(&vec![I128Enum::Number(1)]).unwrap_err();
    assert!(matches!(error, Error::Encode { .. }), "{error}");
}

#[test]
fn unserializable_value_reports_its_reason() {
    use std::os::unix::ffi::OsStringExt;
    let name = std::ffi::OsString::from_vec(vec![b'a', 0xe9]);
    let names = vec![name.clone()];
    assert_eq!(decode::<std::ffi::OsString>(&encode(&names).unwrap()).unwrap(), names);
    let error = encode(&vec![std::path::PathBuf::from(name)]).unwrap_err().to_string();
    assert!(error.contains("path contains invalid UTF-8 characters"), "{error}");
}
