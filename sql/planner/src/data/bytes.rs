//! An immutable byte string that needs no allocation when short, and no copy when cloned.

use std::cmp::Ordering;
use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

use serde::de::{SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// With the length and the variant, this fills 48 bytes. It holds four numbers.
pub(super) const INLINE_BYTES: usize = 46;

#[derive(Clone)]
pub(super) enum SharedBytes {
    /// Invariant: the bytes beyond the length are zero.
    Inline(u8, [u8; INLINE_BYTES]),
    Heap(Arc<[u8]>),
}

impl SharedBytes {
    /// Copies the first `length` bytes, behind which all are zero. A copy of fixed size needs no call.
    #[inline(always)]
    pub(super) fn copy_padded(padded: &[u8], length: usize) -> Self {
        match (u8::try_from(length), padded.first_chunk()) {
            (Ok(short), Some(inline)) if length <= INLINE_BYTES => Self::Inline(short, *inline),
            _ => Self::Heap(padded[..length].into()),
        }
    }

    #[inline]
    pub(super) fn copy(bytes: &[u8]) -> Self {
        match u8::try_from(bytes.len()) {
            Ok(length) if bytes.len() <= INLINE_BYTES => {
                let mut inline = [0; INLINE_BYTES];
                inline[..bytes.len()].copy_from_slice(bytes);
                Self::Inline(length, inline)
            }
            _ => Self::Heap(bytes.into()),
        }
    }
}

impl Deref for SharedBytes {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match self {
            Self::Inline(length, bytes) => &bytes[..usize::from(*length)],
            Self::Heap(bytes) => bytes,
        }
    }
}

impl fmt::Debug for SharedBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(&**self))
    }
}

impl PartialEq for SharedBytes {
    #[inline]
    fn eq(&self, other: &Self) -> bool {
        if let (Self::Inline(length, bytes), Self::Inline(other_length, other)) = (self, other) {
            return length == other_length
                && bytes[..16] == other[..16]
                && (*length <= 16 || bytes[16..] == other[16..]);
        }
        **self == **other
    }
}

impl Eq for SharedBytes {}

impl std::hash::Hash for SharedBytes {
    fn hash<H: std::hash::Hasher>(&self, hasher: &mut H) {
        hasher.write(self);
    }
}

impl Ord for SharedBytes {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        (**self).cmp(other)
    }
}

impl PartialOrd for SharedBytes {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// Writes little-endian words, because the wire form spends as much time on a byte as on a word. The last word holds
/// up to seven bytes, and their number in its highest byte.
impl Serialize for SharedBytes {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let (words, rest) = self.as_chunks::<8>();
        let mut last = [0; 8];
        last[..rest.len()].copy_from_slice(rest);
        last[7] = u8::try_from(rest.len()).unwrap_or_default();
        serializer.collect_seq(words.iter().chain([&last]).map(|word| u64::from_le_bytes(*word)))
    }
}

impl<'de> Deserialize<'de> for SharedBytes {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(WordReader)
    }
}

struct WordReader;

impl<'de> Visitor<'de> for WordReader {
    type Value = SharedBytes;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the words of a row")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut words: A) -> Result<SharedBytes, A::Error> {
        const RESERVED_WORDS_MAX: usize = 4096;
        let mut bytes = Vec::with_capacity(8 * words.size_hint().unwrap_or(0).min(RESERVED_WORDS_MAX));
        while let Some(word) = words.next_element::<u64>()? {
            bytes.extend(word.to_le_bytes());
        }
        let length = bytes.last().map_or(0, |rest| bytes.len() - 8 + usize::from(rest % 8));
        Ok(SharedBytes::copy(&bytes[..length]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_of_each_length_round_trip() {
        for length in 0..100 {
            let bytes = SharedBytes::copy(&(0..length).map(|byte| 255 - byte).collect::<Vec<u8>>());
            let json = serde_json::to_string(&bytes).unwrap();
            assert_eq!(serde_json::from_str::<SharedBytes>(&json).unwrap(), bytes);
        }
    }
}
