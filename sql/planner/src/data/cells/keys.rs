//! Cells as keys, which are equal for values that SQL groups together.

use tidemill::{Key, KeyBytes};
use tidemill_model::key::KeyHash;
use xxhash_rust::xxh3::xxh3_64;

use super::{BYTES, Cells, FLOAT, HEAD_BYTES, INT, LONG_DECIMAL, NESTED, Value, copy_short, short, tail_slot};
use crate::data::bytes::{INLINE_BYTES, SharedBytes};
use crate::data::with_arena;

const ONE_NUMBER_BYTES: usize = HEAD_BYTES + 9;

impl Cells {
    /// Returns one value as a key.
    pub fn single_key(value: Value<'_>) -> Self {
        Self::write(1, |key| key.set(0, value.as_key(key.arena)))
    }

    /// Returns some columns as a key.
    #[inline]
    pub fn key(&self, columns: &[usize]) -> Self {
        match *columns {
            [] => self.short_key([]),
            [column] => self.view().int(column).map_or_else(|| self.short_key([column]), Self::integer_key),
            [first, second] => self.short_key([first, second]),
            _ => self.any_key(columns),
        }
    }

    #[inline(always)]
    fn integer_key(number: i64) -> Self {
        let head = 1 | u128::from(INT) << (8 * HEAD_BYTES);
        let whole = head | u128::from(number.cast_unsigned()) << (8 * HEAD_BYTES + 8);
        let mut bytes = [0; INLINE_BYTES];
        bytes[..16].copy_from_slice(&whole.to_le_bytes());
        Self(SharedBytes::copy_padded(&bytes, ONE_NUMBER_BYTES))
    }

    /// Writes a key on the stack, where the compiler knows the place of each slot.
    #[inline(never)]
    fn short_key<const COUNT: usize>(&self, columns: [usize; COUNT]) -> Self {
        let cells = self.view();
        let mut bytes = [0; 96];
        bytes[..HEAD_BYTES].copy_from_slice(&short(COUNT).to_le_bytes());
        let mut end = HEAD_BYTES + 9 * COUNT;
        for (index, column) in columns.iter().enumerate() {
            let (tag, mut slot) = cells.cell(*column);
            if tag == BYTES {
                let text = cells.tail(slot);
                let Some(room) = bytes.get_mut(end..end + text.len()) else { return self.any_key(&columns) };
                copy_short(room, text);
                slot = tail_slot(end, text.len());
                end += text.len();
            } else if matches!(tag, FLOAT | LONG_DECIMAL | NESTED) {
                return self.any_key(&columns);
            }
            bytes[HEAD_BYTES + index] = tag;
            bytes[HEAD_BYTES + COUNT + 8 * index..][..8].copy_from_slice(&slot.to_le_bytes());
        }
        Self(SharedBytes::copy_padded(&bytes, end))
    }

    #[inline(never)]
    fn any_key(&self, columns: &[usize]) -> Self {
        let cells = self.view();
        Self::write(columns.len(), |key| {
            for (index, column) in columns.iter().enumerate() {
                match cells.cell(*column) {
                    (FLOAT | NESTED, _) => key.set(index, cells.get(*column).as_key(key.arena)),
                    _ => key.copy(index, cells, *column),
                }
            }
        })
    }

    /// Hashes some columns without making their [key](Self::key). Rows with equal keys have equal hashes.
    pub fn hash_of(&self, columns: &[usize]) -> u64 {
        let cells = self.view();
        let mut hash = 0_u64;
        for column in columns {
            let own = match cells.cell(*column) {
                (BYTES | LONG_DECIMAL, slot) => xxh3_64(cells.tail(slot)),
                (FLOAT | NESTED, _) => xxh3_64(&self.any_key(&[*column]).0),
                (_, slot) => xxh3_64(&slot.to_le_bytes()),
            };
            hash = hash.rotate_left(23).wrapping_add(own);
        }
        hash
    }

    /// Abbreviates a key of one cell. Two keys whose abbreviations differ have the order of these.
    pub fn abbreviation(&self) -> [u64; 2] {
        // The check of a state's type invents keys from any bytes.
        if self.0.len() < ONE_NUMBER_BYTES {
            return [0; 2];
        }
        let tag = self.0[HEAD_BYTES];
        // The tail of one cell always has the same offset.
        let start = HEAD_BYTES + if matches!(tag, BYTES | LONG_DECIMAL | NESTED) { 5 } else { 1 };
        let length = (self.0.len() - start).min(15);
        let mut words = [[0; 8]; 2];
        words[0][0] = tag;
        copy_short(&mut words.as_flattened_mut()[1..=length], &self.0[start..start + length]);
        words.map(u64::from_be_bytes)
    }
}

impl Key for Cells {
    #[inline]
    fn write_canonical(&self, bytes: &mut KeyBytes) {
        bytes.write_delimited(&self.0);
    }

    #[inline]
    fn key_hash(&self) -> KeyHash {
        let SharedBytes::Inline(length, inline) = &self.0 else {
            return with_arena(|arena| {
                let canonical = arena.alloc_slice_fill_copy(4 + self.0.len(), 0);
                canonical[..4].copy_from_slice(&short(self.0.len()).to_le_bytes());
                canonical[4..].copy_from_slice(&self.0);
                KeyHash(xxh3_64(canonical))
            });
        };
        let mut canonical = [0; 4 + INLINE_BYTES];
        canonical[0] = *length;
        canonical[4..].copy_from_slice(inline);
        KeyHash(xxh3_64(&canonical[..4 + usize::from(*length)]))
    }
}
