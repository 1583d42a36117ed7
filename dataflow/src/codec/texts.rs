//! Candidate strings and lengths for validating types, taken from common formats and real values.

use std::collections::BTreeMap;

use super::named;

/// Valid strings for widely used types.
const COMMON: [&str; 36] = [
    "",
    "0",
    "1",
    "a",
    "A",
    "2000-01-01",
    "2000-01-01T00:00:00Z",
    "2000-01-01T00:00:00",
    "2000-01-01 00:00:00",
    "2000-01-01T00:00:00+00:00[UTC]",
    "00:00:00",
    "+00:00",
    "UTC",
    "Europe/Berlin",
    "Mon",
    "January",
    "1s",
    "PT1S",
    "P1D",
    "00000000-0000-4000-8000-000000000000",
    "00000000000000000000000000",
    "127.0.0.1",
    "::1",
    "127.0.0.1:80",
    "10.0.0.0/8",
    "00:00:00:00:00:00",
    "http://localhost/",
    "localhost",
    "a@localhost",
    "1.0.0",
    "en",
    "EUR",
    "/",
    "text/plain",
    "#000000",
    "AA==",
];

/// Byte string lengths: an arbitrary one, then those of ids, addresses, hashes and keys.
const LENGTHS: [usize; 10] = [3, 16, 4, 6, 8, 12, 20, 32, 64, 0];

/// Maximum number of strings retained per field.
const SEEN_MAX: usize = 16;

/// Candidate strings by field name.
#[derive(Debug, Default)]
pub(super) struct SampleStrings(BTreeMap<String, Vec<String>>);

impl SampleStrings {
    /// Records the strings of a value in the named form.
    pub(super) fn see(&mut self, value: &[u8]) {
        named::texts(value, &mut |field, text| {
            let seen = self.0.entry(field.to_owned()).or_default();
            if seen.len() < SEEN_MAX && !seen.iter().any(|known| known == text) {
                seen.push(text.to_owned());
            }
        });
    }

    fn seen(&self, field: &str) -> &[String] {
        self.0.get(field).map(Vec::as_slice).unwrap_or_default()
    }

    pub(super) fn count(&self, field: &str) -> usize {
        self.seen(field).len() + COMMON.len()
    }

    pub(super) fn get(&self, field: &str, index: usize) -> &str {
        let seen = self.seen(field);
        seen.get(index).map_or_else(|| COMMON[(index - seen.len()) % COMMON.len()], String::as_str)
    }
}

pub(super) fn lengths() -> impl Iterator<Item = usize> {
    LENGTHS.into_iter()
}
