//! How many records a batch has at most, so that what waits before a slow consumer is about a second's work.
//!
//! A barrier waits behind what is in flight, and so does each checkpoint. The number of elements on a channel is bounded
//! for the sake of memory; how long they take, only the consumer's speed says. The producer learns that without being
//! told: a channel without room has a known number of elements, and what was sent before them the consumer has taken.

use std::time::Duration;

/// How long a consumer is to be at work with what is in flight to it.
const IN_FLIGHT: Duration = Duration::from_secs(1);

/// A consumer that takes so long for less than a full channel is slow enough to be judged by it.
const LONG: Duration = Duration::from_millis(250);

/// How much larger batches become at most with each look at the consumer: one look may be at its best moment.
const GROWTH: usize = 4;

/// What a producer knows of one consumer.
#[derive(Debug, Clone)]
pub struct Flight {
    /// How many records had been sent after each of the last elements: as many of these as may be in flight.
    sent: Vec<u64>,
    /// How many elements have been sent.
    elements: u64,
    /// The last look at the channel when it had no room; none: it has had room since.
    full: Option<Look>,
    /// How many records a batch has at most.
    records: usize,
}

/// What had happened when the producer could go on.
#[derive(Debug, Clone, Copy)]
struct Look {
    at: Duration,
    elements: u64,
    /// How many records the consumer had taken.
    taken: u64,
}

impl Flight {
    /// A channel that has room for so many elements. How fast its consumer is shows with the first few records.
    #[must_use]
    pub fn new(room: usize) -> Self {
        Self { sent: vec![0; room.max(1)], elements: 0, full: None, records: 1 }
    }

    /// How many records the next batch has at most, as far as the consumer's speed is concerned.
    #[must_use]
    pub fn records(&self) -> usize {
        self.records
    }

    /// The consumer has come to all but the last element: it could do with more at a time.
    pub fn keeps_up(&mut self) {
        self.full = None;
        self.records = self.records.saturating_mul(2);
    }

    /// An element has been sent, with so many records. `waited`: there was no room for it until this time.
    pub fn sent(&mut self, records: usize, waited: Option<Duration>) {
        let room = self.sent.len();
        let slot = usize::try_from(self.elements).unwrap_or_default() % room;
        let oldest = self.sent[slot];
        if let Some(at) = waited {
            self.look(Look { at, elements: self.elements, taken: oldest });
        }
        let before = self.sent[(slot + room - 1) % room];
        self.sent[slot] = before + u64::try_from(records).unwrap_or(u64::MAX);
        self.elements += 1;
    }

    fn look(&mut self, now: Look) {
        let Some(last) = self.full else {
            self.full = Some(now);
            return;
        };
        let room = u64::try_from(self.sent.len()).unwrap_or(u64::MAX);
        let time = now.at.saturating_sub(last.at);
        if now.elements - last.elements < room && time < LONG {
            return;
        }
        // So many records take that long; each element in flight gets its share of what takes as long as it may.
        let worth =
            u128::from(now.taken - last.taken) * IN_FLIGHT.as_nanos() / time.as_nanos().max(1) / u128::from(room);
        let worth = usize::try_from(worth).unwrap_or(usize::MAX);
        self.records = worth.clamp(1, self.records.saturating_mul(GROWTH));
        self.full = Some(now);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    const ROOM: usize = 16;
    const BATCH_MAX: usize = 1024;

    /// A producer that is as fast as it can, and its consumer.
    struct Channel {
        flight: Flight,
        waiting: VecDeque<usize>,
        now: Duration,
    }

    impl Channel {
        fn new() -> Self {
            Self { flight: Flight::new(ROOM), waiting: VecDeque::new(), now: Duration::ZERO }
        }

        /// Sends elements while the consumer takes so long for each record.
        fn send(&mut self, elements: usize, each: Duration) {
            for _ in 0..elements {
                let waited = self.waiting.len() == ROOM;
                if waited {
                    let taken = self.waiting.pop_front().unwrap();
                    self.now += each * u32::try_from(taken).unwrap();
                }
                if self.waiting.len() <= 1 {
                    self.flight.keeps_up();
                }
                let records = self.flight.records().min(BATCH_MAX);
                self.waiting.push_back(records);
                self.flight.sent(records, waited.then_some(self.now));
            }
        }

        /// How long the consumer is at work with what waits.
        fn in_flight(&self, each: Duration) -> Duration {
            each * u32::try_from(self.waiting.iter().sum::<usize>()).unwrap()
        }
    }

    #[test]
    fn what_waits_before_a_slow_consumer_is_worth_a_second() {
        for micros in [200, 2_000, 20_000] {
            let mut channel = Channel::new();
            let each = Duration::from_micros(micros);
            let mut longest = Duration::ZERO;
            for _ in 0..200 {
                channel.send(1, each);
                longest = longest.max(channel.in_flight(each));
            }
            assert!(longest < Duration::from_millis(2500), "{micros} us a record: {longest:?}");
            let wanted = Duration::from_millis(300)..Duration::from_millis(1500);
            assert!(wanted.contains(&channel.in_flight(each)), "{micros} us: {:?}", channel.in_flight(each));
        }
    }

    #[test]
    fn a_fast_consumer_gets_full_batches_soon_and_again_after_a_pause() {
        let mut channel = Channel::new();
        let each = Duration::from_nanos(40);
        channel.send(12 * ROOM, each);
        assert!(channel.flight.records() >= BATCH_MAX);
        channel.now += Duration::from_secs(5);
        channel.send(ROOM + 1, each);
        channel.send(12 * ROOM, each);
        assert!(channel.flight.records() >= BATCH_MAX);
    }

    #[test]
    fn a_consumer_that_becomes_slow_gets_less_with_the_first_batches_that_take_long() {
        let mut channel = Channel::new();
        channel.send(20 * ROOM, Duration::from_nanos(40));
        let slow = Duration::from_millis(1);
        channel.send(ROOM, slow);
        assert!(channel.flight.records() < 100, "{}", channel.flight.records());
        channel.send(2 * ROOM, slow);
        assert!(channel.in_flight(slow) < Duration::from_millis(1500));
    }
}
