//! A set of a gate's or an output's channels, as bits.

pub(crate) const WORD: usize = u64::BITS as usize;

#[derive(Debug, Clone)]
pub(crate) struct ChannelSet(Vec<u64>);

impl ChannelSet {
    pub(crate) fn none(count: usize) -> Self {
        Self(vec![0; count.div_ceil(WORD)])
    }

    pub(crate) fn all(count: usize) -> Self {
        let mut set = Self::none(count);
        (0..count).for_each(|channel| set.insert(channel));
        set
    }

    pub(crate) fn insert(&mut self, channel: usize) {
        self.insert_word(channel / WORD, 1 << (channel % WORD));
    }

    pub(crate) fn insert_word(&mut self, word: usize, bits: u64) {
        self.0[word] |= bits;
    }

    pub(crate) fn remove(&mut self, channel: usize) {
        self.0[channel / WORD] &= !(1 << (channel % WORD));
    }

    /// Returns the least member that is not below `from`.
    pub(crate) fn first_from(&self, from: usize) -> Option<usize> {
        let mut mask = u64::MAX << (from % WORD);
        self.0.iter().enumerate().skip(from / WORD).find_map(|(word, bits)| {
            let bits = bits & std::mem::replace(&mut mask, u64::MAX);
            (bits != 0).then(|| word * WORD + bits.trailing_zeros() as usize)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn next_channel_is_found_across_bitset_words() {
        let mut set = ChannelSet::all(130);
        (1..129).filter(|channel| *channel != 64).for_each(|channel| set.remove(channel));
        assert_eq!(
            [0, 1, 64, 65, 130, 192].map(|from| set.first_from(from)),
            [Some(0), Some(64), Some(64), Some(129), None, None]
        );
    }
}
