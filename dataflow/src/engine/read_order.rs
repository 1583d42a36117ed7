//! The order in which a gate reads its channels: round robin, with extra turns for channels that lag in event time.
//!
//! Windows and joins retain the records of a producer that runs ahead. Under load, the extra turns let back-pressure
//! slow that producer down. The gate never waits for a lagging channel.

/// The most extra turns between two regular turns. The limit bounds the delay of the other channels and their barriers.
const EXTRA_TURNS: usize = 7;

#[derive(Debug, Default)]
pub(crate) struct ReadOrder {
    /// The channel with the next regular turn.
    next: usize,
    /// The extra turns since the last regular turn.
    extra: usize,
}

impl ReadOrder {
    /// Offers `count` channels to `take`, and returns the first element with its channel. `None`: all are empty.
    pub(crate) fn take<T>(
        &mut self,
        count: usize,
        lags: impl Fn(usize) -> bool,
        mut take: impl FnMut(usize) -> Option<T>,
    ) -> Option<(usize, T)> {
        let mut channels = (self.next..count).chain(0..self.next);
        let mut take = |channel| Some((channel, take(channel)?));
        if self.extra < EXTRA_TURNS
            && let Some(taken) = channels.clone().filter(|channel| lags(*channel)).find_map(&mut take)
        {
            self.extra += 1;
            return Some(taken);
        }
        let (channel, element) = channels.find_map(take)?;
        *self = Self { next: channel + 1, extra: 0 };
        Some((channel, element))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the channels of the first turns at a gate with three channels.
    fn turns(count: usize, lagging: &[usize], empty: &[usize]) -> String {
        let mut order = ReadOrder::default();
        let turn = |_| order.take(3, |index| lagging.contains(&index), |index| (!empty.contains(&index)).then_some(()));
        (0..count).filter_map(turn).map(|(channel, ())| channel.to_string()).collect()
    }

    #[test]
    fn channels_take_turns_unless_a_lagging_channel_has_input() {
        assert_eq!(turns(6, &[], &[]), "012012");
        assert_eq!(turns(6, &[1], &[1]), "020202");
        assert_eq!(turns(6, &[1], &[0, 1, 2]), "");
    }

    #[test]
    fn a_lagging_channel_comes_first_and_starves_no_other() {
        assert_eq!(turns(24, &[1], &[]), "111111101111111111111112");
    }
}
