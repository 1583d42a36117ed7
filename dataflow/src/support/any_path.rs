//! Serialization of arbitrary paths in records and state; serde itself supports only UTF-8 paths.
//!
//! ```text
//! path := UTF-8 text | NUL (one character per byte)      paths never contain NUL
//! ```

use std::ffi::OsString;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Deserializer, Serializer};

const NO_TEXT: char = '\0';

pub(crate) fn to_text(path: &Path) -> String {
    match path.to_str() {
        Some(text) => text.to_owned(),
        None => {
            let bytes = path.as_os_str().as_bytes().iter().copied().map(char::from);
            std::iter::once(NO_TEXT).chain(bytes).collect()
        }
    }
}

/// Decodes a path. Returns `None` if an escaped character does not fit in a byte.
pub(crate) fn from_text(text: String) -> Option<PathBuf> {
    let Some(bytes) = text.strip_prefix(NO_TEXT) else { return Some(text.into()) };
    let bytes: Option<Vec<u8>> = bytes.chars().map(|byte| u8::try_from(byte).ok()).collect();
    Some(OsString::from_vec(bytes?).into())
}

pub(crate) fn serialize<S: Serializer>(path: &Path, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&to_text(path))
}

pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<PathBuf, D::Error> {
    let path = from_text(String::deserialize(deserializer)?);
    path.ok_or_else(|| serde::de::Error::custom("a path has a character that stands for no byte"))
}
