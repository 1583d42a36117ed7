//! The order in which a gate reads its channels: round robin, with extra turns for channels that lag in event time.
//!
//! Windows and joins retain the records of a producer that runs ahead. Under load, the extra turns let back-pressure
//! slow that producer down. The gate never waits for a lagging channel.

use super::channel_set::ChannelSet;

/// The most extra turns between two regular turns. The limit bounds the delay of the other channels and their barriers.
const EXTRA_TURNS: usize = 7;

pub(crate) enum PollResult<T> {
    Element(T),
    Empty,
    /// The channel may have elements, but must not be read now.
    Blocked,
}

#[derive(Debug)]
pub(crate) struct ChannelReadOrder {
    /// The channels that may have an element. The others are not asked.
    pub(crate) ready: ChannelSet,
    /// The channel with the next regular turn.
    next: usize,
    /// The extra turns since the last regular turn.
    extra: usize,
}

impl ChannelReadOrder {
    pub(crate) fn new(channels: usize) -> Self {
        Self { ready: ChannelSet::all(channels), next: 0, extra: 0 }
    }

    /// Returns the first element with its channel. `None`: no channel offers one.
    pub(crate) fn take<T>(
        &mut self,
        lags: Option<impl Fn(usize) -> bool>,
        mut ask: impl FnMut(usize) -> PollResult<T>,
    ) -> Option<(usize, T)> {
        if let Some(lags) = lags.filter(|_| self.extra < EXTRA_TURNS)
            && let Some(taken) = self.find(|channel| if lags(channel) { ask(channel) } else { PollResult::Blocked })
        {
            self.extra += 1;
            return Some(taken);
        }
        let (channel, element) = self.find(ask)?;
        (self.next, self.extra) = (channel + 1, 0);
        Some((channel, element))
    }

    fn find<T>(&mut self, mut ask: impl FnMut(usize) -> PollResult<T>) -> Option<(usize, T)> {
        for (mut from, end) in [(self.next, usize::MAX), (0, self.next)] {
            while let Some(channel) = self.ready.first_from(from).filter(|channel| *channel < end) {
                match ask(channel) {
                    PollResult::Element(element) => return Some((channel, element)),
                    PollResult::Empty => self.ready.remove(channel),
                    PollResult::Blocked => {}
                }
                from = channel + 1;
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the channels of the first turns at a gate with three channels.
    fn turns(count: usize, lagging: &[usize], empty: &[usize]) -> String {
        let mut order = ChannelReadOrder::new(3);
        let ask = |index| if empty.contains(&index) { PollResult::Empty } else { PollResult::Element(()) };
        let turn = |_| order.take(Some(|index| lagging.contains(&index)), ask);
        (0..count).filter_map(turn).map(|(channel, ())| channel.to_string()).collect()
    }

    #[test]
    fn channels_take_turns_unless_one_with_a_lagging_watermark_has_input() {
        assert_eq!(turns(6, &[], &[]), "012012");
        assert_eq!(turns(6, &[1], &[1]), "020202");
        assert_eq!(turns(6, &[1], &[0, 1, 2]), "");
    }

    #[test]
    fn lowest_watermark_channel_is_preferred_but_starves_no_other() {
        assert_eq!(turns(24, &[1], &[]), "111111101111111111111112");
    }
}
