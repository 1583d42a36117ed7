//! Stores an edge's in-flight elements in a snapshot, using the network frame format.
//!
//! Restored elements are replayed in order on their channels, before new input. Only records and watermarks are stored.
//! A restarted producer resends idleness and the end of input.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::frame::{self, ChannelId, Frame, FrameDecoder, WireElement};

/// An error in encoding or decoding in-flight elements.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// A frame is malformed or too large.
    #[error(transparent)]
    Frame(#[from] frame::Error),
    /// An element is missing, or came twice.
    #[error("cannot read in-flight data on channel {channel}: found sequence number {found}, expected {expected}")]
    Sequence {
        /// The channel.
        channel: ChannelId,
        /// Expected sequence number.
        expected: u64,
        /// Stored sequence number.
        found: u64,
    },
    /// A frame holds neither records nor a watermark.
    #[error("cannot read in-flight data: a frame holds neither records nor a watermark")]
    Unexpected,
}

/// In-flight elements of one edge.
#[derive(Debug, Default)]
pub struct InFlightElements {
    bytes: Vec<u8>,
    next: BTreeMap<ChannelId, u64>,
}

impl InFlightElements {
    /// Appends a channel's next element.
    pub fn push(&mut self, channel: ChannelId, element: WireElement) -> Result<(), Error> {
        let next = self.next.entry(channel).or_default();
        let (header, payload) = Frame::Element { channel, sequence: *next, element }.encode()?;
        *next += 1;
        self.bytes.extend_from_slice(&header);
        self.bytes.extend_from_slice(&payload);
        Ok(())
    }

    /// Returns the size in bytes.
    #[must_use]
    pub fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Returns whether no element is stored.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// Returns the bytes to persist.
    #[must_use]
    pub fn into_bytes(self) -> Bytes {
        self.bytes.into()
    }

    /// Decodes the output of [`into_bytes`](Self::into_bytes), preserving each channel's order.
    pub fn decode(bytes: &[u8]) -> Result<Vec<(ChannelId, WireElement)>, Error> {
        let mut decoder = FrameDecoder::default();
        let mut input = bytes;
        let (mut elements, mut next) = (Vec::new(), BTreeMap::<ChannelId, u64>::new());
        while let Some(frame) = decoder.decode(&mut input)? {
            let Frame::Element { channel, sequence, element } = frame else { return Err(Error::Unexpected) };
            match element {
                WireElement::Batch(_) | WireElement::Watermark(_) => {}
                WireElement::Barrier(_)
                | WireElement::Idle
                | WireElement::Vacant
                | WireElement::Active
                | WireElement::Round(_)
                | WireElement::Ending
                | WireElement::EndOfInput => {
                    return Err(Error::Unexpected);
                }
            }
            let expected = next.entry(channel).or_default();
            if sequence != *expected {
                return Err(Error::Sequence { channel, expected: *expected, found: sequence });
            }
            *expected += 1;
            elements.push((channel, element));
        }
        decoder.finish()?;
        Ok(elements)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidemill_model::id::SubtaskIndex;

    fn channel(from: u32) -> ChannelId {
        ChannelId { edge: 3, from: SubtaskIndex(from), to: SubtaskIndex(1) }
    }

    fn batch(text: &'static str) -> WireElement {
        WireElement::Batch(Bytes::from_static(text.as_bytes()))
    }

    #[test]
    fn in_flight_data_round_trips_in_order() {
        let elements = [
            (channel(0), batch("a")),
            (channel(1), batch("")),
            (channel(0), WireElement::Watermark(-7)),
            (channel(0), batch("b")),
        ];
        let mut in_flight = InFlightElements::default();
        for (channel, element) in elements.clone() {
            in_flight.push(channel, element).unwrap();
        }
        assert_eq!(InFlightElements::decode(&in_flight.into_bytes()).unwrap(), elements);
        assert_eq!(InFlightElements::decode(&[]).unwrap(), []);
    }

    #[test]
    fn damaged_in_flight_data_is_refused() {
        let mut in_flight = InFlightElements::default();
        in_flight.push(channel(0), batch("a")).unwrap();
        let first = in_flight.len();
        in_flight.push(channel(0), batch("bc")).unwrap();
        let bytes = in_flight.into_bytes();
        for length in (1..bytes.len()).filter(|length| *length != first) {
            let error = InFlightElements::decode(&bytes[..length]).unwrap_err();
            assert!(matches!(error, Error::Frame(frame::Error::Truncated { .. })), "{error}");
        }
        let missing = Error::Sequence { channel: channel(0), expected: 0, found: 1 };
        assert_eq!(InFlightElements::decode(&bytes[first..]), Err(missing));
        let mut flipped = bytes.to_vec();
        flipped[first - 1] ^= 1;
        assert!(matches!(InFlightElements::decode(&flipped), Err(Error::Frame(frame::Error::Checksum { .. }))));
    }

    #[test]
    fn in_flight_data_holds_only_records_and_watermarks() {
        let mut in_flight = InFlightElements::default();
        in_flight.push(channel(0), WireElement::EndOfInput).unwrap();
        assert_eq!(InFlightElements::decode(&in_flight.into_bytes()), Err(Error::Unexpected));
    }
}
