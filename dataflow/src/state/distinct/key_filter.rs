//! A Bloom filter of key hashes. A key's bits lie in one block, so that a batch can prefetch them.

use allocator_api2::vec::Vec;
use tidemill_model::key::KeyHash;

use crate::state::heap::huge_pages::HugePages;
use crate::state::heap::prefetch::prefetch;

/// A key has one bit in each word.
type Block = [u32; 8];

pub(in crate::state) struct KeyFilter(Vec<Block, HugePages>);

#[inline(always)]
fn bits(hash: KeyHash) -> Block {
    let mixed = hash.0.wrapping_mul(0xD6E8_FEB8_6659_FD93);
    std::array::from_fn(|word| 1 << ((mixed >> (24 + 5 * word)) & 31))
}

impl KeyFilter {
    pub(in crate::state) fn with_bytes(bytes: usize) -> Self {
        let mut blocks = Vec::new_in(HugePages);
        blocks.resize((bytes / size_of::<Block>()).max(1), [0; 8]);
        Self(blocks)
    }

    pub(in crate::state) fn memory_bytes(&self) -> usize {
        size_of_val(self.0.as_slice())
    }

    /// Takes the hash's low half. The high half is much the same within a key group.
    #[inline(always)]
    #[expect(clippy::cast_possible_truncation, reason = "the result is below the length")]
    fn place(&self, hash: KeyHash) -> usize {
        ((u128::from(hash.0.rotate_left(32)) * self.0.len() as u128) >> 64) as usize
    }

    #[inline(always)]
    pub(in crate::state) fn prefetch(&self, hash: KeyHash) {
        prefetch(self.0.as_ptr().wrapping_add(self.place(hash)));
    }

    /// Adds hashes, whose cache misses overlap.
    pub(in crate::state) fn add_all(&mut self, hashes: &[KeyHash]) {
        for some in hashes.chunks(crate::state::PREFETCH_BLOCK) {
            some.iter().for_each(|hash| self.prefetch(*hash));
            for &hash in some {
                let place = self.place(hash);
                self.0[place].iter_mut().zip(bits(hash)).for_each(|(word, bit)| *word |= bit);
            }
        }
    }

    #[inline(always)]
    pub(in crate::state) fn may_have(&self, hash: KeyHash) -> bool {
        self.0[self.place(hash)].iter().zip(bits(hash)).fold(0, |missing, (word, bit)| missing | (bit & !word)) == 0
    }
}

#[cfg(test)]
mod tests {
    use tidemill_model::key::Key;

    use super::*;

    #[test]
    fn filter_of_twelve_bits_a_key_has_all_keys_and_few_others() {
        let hashes: std::vec::Vec<KeyHash> = (0..200_000u64).map(|key| key.key_hash()).collect();
        let (added, others) = hashes.split_at(100_000);
        let mut filter = KeyFilter::with_bytes(150_000);
        filter.add_all(added);
        assert!(added.iter().all(|hash| filter.may_have(*hash)));
        let wrong = others.iter().filter(|hash| filter.may_have(**hash)).count();
        assert!(wrong < 800, "{wrong}");
    }
}
