//! Credit-based flow control and sequence checks for channels.
//!
//! The consumer grants credits, and the producer spends one per element. A slow consumer thus blocks only its own
//! channel, not the shared connection.

use super::frame::ChannelId;

/// Maximum number of in-flight elements per channel.
///
/// Eight batches of about 32 KiB keep a path of 10 Gbit/s and 0.2 ms busy; for an exchange of 16 by 16 subtasks they
/// hold at most 64 MiB.
pub const CREDITS_PER_CHANNEL: u32 = 8;

/// Number of credits returned together. Each credit frame wakes the connection's writer.
///
/// Less than [`CREDITS_PER_CHANNEL`], so a producer without credits always has some coming.
pub const CREDITS_PER_FRAME: u32 = CREDITS_PER_CHANNEL / 2;

/// A protocol violation, which closes the connection.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// A frame is missing or came twice.
    #[error("invalid sequence number on channel {channel}: found {found}, expected {expected}")]
    Sequence {
        /// The channel.
        channel: ChannelId,
        /// Expected sequence number.
        expected: u64,
        /// Received sequence number.
        found: u64,
    },
    /// An element without a credit.
    #[error("invalid element on channel {channel}: the sender had no credit")]
    WithoutCredit {
        /// The channel.
        channel: ChannelId,
    },
    /// Credits for elements that were never sent.
    #[error("invalid credits on channel {channel}: {count} were returned, more than were spent")]
    NeverSpent {
        /// The channel.
        channel: ChannelId,
        /// Number of credits received.
        count: u32,
    },
    /// An element after the end of input.
    #[error("invalid element on channel {channel}: the input has already ended")]
    AfterEnd {
        /// The channel.
        channel: ChannelId,
    },
}

/// The producer's account of a channel.
#[derive(Debug)]
pub struct SenderCredits {
    channel: ChannelId,
    /// Invariant: at most `granted`.
    sent: u64,
    /// Invariant: at most `CREDITS_PER_CHANNEL` above `sent`.
    granted: u64,
    credit_frames: u64,
    ended: bool,
}

impl SenderCredits {
    /// Creates an account with the initial credits.
    #[must_use]
    pub fn new(channel: ChannelId) -> Self {
        Self { channel, sent: 0, granted: u64::from(CREDITS_PER_CHANNEL), credit_frames: 0, ended: false }
    }

    /// Spends a credit; the result is the element's sequence number.
    ///
    /// # Errors
    /// There is no credit, or the channel has ended.
    pub fn send(&mut self, ends: bool) -> Result<u64, Error> {
        let channel = self.channel;
        if self.ended {
            return Err(Error::AfterEnd { channel });
        }
        if self.sent == self.granted {
            return Err(Error::WithoutCredit { channel });
        }
        self.ended = ends;
        self.sent += 1;
        Ok(self.sent - 1)
    }

    /// Adds returned credits.
    ///
    /// # Errors
    /// A credit frame is missing, or the credits are more than were spent.
    pub fn grant(&mut self, sequence: u64, count: u32) -> Result<(), Error> {
        let channel = self.channel;
        check_sequence(channel, self.credit_frames, sequence)?;
        let granted = self.granted + u64::from(count);
        if granted > self.sent + u64::from(CREDITS_PER_CHANNEL) {
            return Err(Error::NeverSpent { channel, count });
        }
        self.credit_frames += 1;
        self.granted = granted;
        Ok(())
    }
}

/// The consumer's account of a channel.
#[derive(Debug)]
pub struct ReceiverCredits {
    channel: ChannelId,
    /// Invariant: at most `CREDITS_PER_CHANNEL` above `returned`.
    received: u64,
    /// Invariant: at most `received`.
    released: u64,
    /// Invariant: at most `received`. Exceeds `released` only by lent credits.
    returned: u64,
    credit_frames: u64,
    ended: bool,
}

impl ReceiverCredits {
    /// Creates the account of a new channel.
    #[must_use]
    pub fn new(channel: ChannelId) -> Self {
        Self { channel, received: 0, released: 0, returned: 0, credit_frames: 0, ended: false }
    }

    /// Whether the end of input has come.
    #[must_use]
    pub fn ended(&self) -> bool {
        self.ended
    }

    /// Records a received element.
    ///
    /// # Errors
    /// The element is out of sequence, lacks a credit, or follows the end of input.
    pub fn receive(&mut self, sequence: u64, ends: bool) -> Result<(), Error> {
        let channel = self.channel;
        check_sequence(channel, self.received, sequence)?;
        if self.ended {
            return Err(Error::AfterEnd { channel });
        }
        if self.received - self.returned >= u64::from(CREDITS_PER_CHANNEL) {
            return Err(Error::WithoutCredit { channel });
        }
        self.received += 1;
        self.ended = ends;
        Ok(())
    }

    /// Records a consumed element. Returns the sequence number and count of a credit frame, if one is due. A release
    /// without an element is ignored, and an ended channel needs no credits.
    pub fn release(&mut self) -> Option<(u64, u32)> {
        if self.released == self.received {
            return None;
        }
        self.released += 1;
        if self.ended || self.released < self.returned + u64::from(CREDITS_PER_FRAME) {
            return None;
        }
        self.returned = self.released;
        self.credit_frames += 1;
        Some((self.credit_frames - 1, CREDITS_PER_FRAME))
    }

    /// Lends a credit to a producer that has none, so that an awaited barrier can arrive. Later consumption repays the
    /// loan. Returns the same as [`release`](Self::release).
    pub fn lend(&mut self) -> Option<(u64, u32)> {
        if self.ended || self.received < self.returned + u64::from(CREDITS_PER_CHANNEL) {
            return None;
        }
        self.returned += 1;
        self.credit_frames += 1;
        Some((self.credit_frames - 1, 1))
    }
}

fn check_sequence(channel: ChannelId, expected: u64, found: u64) -> Result<(), Error> {
    if expected == found { Ok(()) } else { Err(Error::Sequence { channel, expected, found }) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidemill_model::id::SubtaskIndex;

    const CHANNEL: ChannelId = ChannelId { edge: 0, from: SubtaskIndex(0), to: SubtaskIndex(1) };

    #[test]
    fn producer_blocks_without_credits_and_resumes() {
        let mut producer = SenderCredits::new(CHANNEL);
        let mut consumer = ReceiverCredits::new(CHANNEL);
        for sequence in 0..8 {
            assert_eq!(producer.send(false), Ok(sequence));
            assert_eq!(consumer.receive(sequence, false), Ok(()));
        }
        assert_eq!(producer.send(false), Err(Error::WithoutCredit { channel: CHANNEL }));
        assert_eq!(consumer.receive(8, false), Err(Error::WithoutCredit { channel: CHANNEL }));
        assert_eq!([(); 4].map(|()| consumer.release()), [None, None, None, Some((0, 4))]);
        assert_eq!(producer.grant(0, 4), Ok(()));
        for sequence in 8..12 {
            assert_eq!(producer.send(false), Ok(sequence));
            assert_eq!(consumer.receive(sequence, false), Ok(()));
        }
        assert_eq!(producer.send(false), Err(Error::WithoutCredit { channel: CHANNEL }));
    }

    #[test]
    fn skipped_and_repeated_sequence_numbers_are_errors() {
        let mut consumer = ReceiverCredits::new(CHANNEL);
        assert_eq!(consumer.receive(1, false), Err(Error::Sequence { channel: CHANNEL, expected: 0, found: 1 }));
        assert_eq!(consumer.receive(0, false), Ok(()));
        assert_eq!(consumer.receive(0, false), Err(Error::Sequence { channel: CHANNEL, expected: 1, found: 0 }));
        let mut producer = SenderCredits::new(CHANNEL);
        assert_eq!(producer.grant(1, 1), Err(Error::Sequence { channel: CHANNEL, expected: 0, found: 1 }));
    }

    #[test]
    fn credits_that_were_never_spent_are_refused() {
        let mut producer = SenderCredits::new(CHANNEL);
        assert_eq!(producer.grant(0, 1), Err(Error::NeverSpent { channel: CHANNEL, count: 1 }));
        assert_eq!(producer.send(false), Ok(0));
        assert_eq!(producer.grant(0, u32::MAX), Err(Error::NeverSpent { channel: CHANNEL, count: u32::MAX }));
        assert_eq!(producer.grant(0, 1), Ok(()));
    }

    #[test]
    fn elements_after_the_end_of_input_are_refused() {
        let mut producer = SenderCredits::new(CHANNEL);
        let mut consumer = ReceiverCredits::new(CHANNEL);
        assert_eq!(producer.send(true), Ok(0));
        assert_eq!(producer.send(false), Err(Error::AfterEnd { channel: CHANNEL }));
        assert_eq!(consumer.receive(0, true), Ok(()));
        assert_eq!(consumer.receive(1, false), Err(Error::AfterEnd { channel: CHANNEL }));
        assert_eq!((consumer.ended(), consumer.release()), (true, None));
    }

    #[test]
    fn lent_credits_are_not_granted_again_after_use() {
        let mut producer = SenderCredits::new(CHANNEL);
        let mut consumer = ReceiverCredits::new(CHANNEL);
        for sequence in 0..8 {
            assert_eq!(consumer.lend(), None);
            assert_eq!(producer.send(false), Ok(sequence));
            assert_eq!(consumer.receive(sequence, false), Ok(()));
        }
        for lent in 0..6 {
            assert_eq!((consumer.lend(), consumer.lend()), (Some((lent, 1)), None));
            assert_eq!(producer.grant(lent, 1), Ok(()));
            assert_eq!(producer.send(false), Ok(8 + lent));
            assert_eq!(consumer.receive(8 + lent, false), Ok(()));
        }
        // Of the 14 queued elements, six repay the loans and the rest return credits.
        let returned: Vec<usize> = (1..=14).filter(|_| consumer.release().is_some()).collect();
        assert_eq!(returned, [10, 14]);
        assert_eq!((producer.grant(6, 4), producer.grant(7, 4)), (Ok(()), Ok(())));
        assert_eq!(producer.grant(8, 1), Err(Error::NeverSpent { channel: CHANNEL, count: 1 }));
        for sequence in 14..22 {
            assert_eq!(producer.send(false), Ok(sequence));
            assert_eq!(consumer.receive(sequence, false), Ok(()));
        }
        assert_eq!(consumer.receive(22, false), Err(Error::WithoutCredit { channel: CHANNEL }));
    }

    #[test]
    fn receiver_grants_no_credit_before_it_receives_data() {
        let mut consumer = ReceiverCredits::new(CHANNEL);
        assert_eq!([(); 8].map(|()| consumer.release()), [None; 8]);
    }
}
