//! Transcodes other encodings to UTF-8.

use std::io::{self, Read};

use encoding_rs::{Decoder, DecoderResult, Encoding};

const READ_BYTES: usize = 16 * 1024;

/// Replaces malformed input. The byte is invalid in UTF-8, so readers handle it like any other invalid UTF-8.
const NO_TEXT: u8 = 0xff;

/// A reader that transcodes to UTF-8. A byte order mark overrides the given encoding.
pub(super) struct Transcoder<R> {
    bytes: R,
    decoder: Decoder,
    raw: Vec<u8>,
    /// `raw[begin..end]` is not yet decoded.
    begin: usize,
    end: usize,
    has_ended: bool,
    is_done: bool,
}

impl<R> Transcoder<R> {
    pub(super) fn new(bytes: R, encoding: &'static Encoding) -> Self {
        let decoder = encoding.new_decoder();
        Self { bytes, decoder, raw: vec![0; READ_BYTES], begin: 0, end: 0, has_ended: false, is_done: false }
    }
}

impl<R: Read> Read for Transcoder<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        // The decoder makes no progress without space for a full character.
        let Some((spare, room)) = into.split_last_mut().filter(|(_, room)| room.len() >= 4) else {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "there is no room for a character"));
        };
        while !self.is_done {
            if self.begin == self.end && !self.has_ended {
                self.end = self.bytes.read(&mut self.raw)?;
                self.begin = 0;
                self.has_ended = self.end == 0;
            }
            let raw = &self.raw[self.begin..self.end];
            let (result, read, written) = self.decoder.decode_to_utf8_without_replacement(raw, room, self.has_ended);
            self.begin += read;
            match result {
                DecoderResult::InputEmpty => self.is_done = self.has_ended,
                DecoderResult::OutputFull => {}
                DecoderResult::Malformed(..) => {
                    // `spare` guarantees space for this byte.
                    *room.get_mut(written).unwrap_or(spare) = NO_TEXT;
                    return Ok(written + 1);
                }
            }
            if written > 0 {
                return Ok(written);
            }
        }
        Ok(0)
    }
}
