//! A partition's fetched messages, copied out of librdkafka. Its own form takes some 300 bytes more for each.

use std::collections::VecDeque;
use std::ops::Range;

use rdkafka::error::RDKafkaErrorCode as Code;

use crate::native::FetchResult;

/// The size at which a further chunk begins, so that memory is freed while a long queue is read.
const CHUNK_BYTES: usize = 64 * 1024;

/// A message's bytes. `None` is null.
type Part = Option<Range<usize>>;

struct BufferedMessage {
    offset: i64,
    epoch: i32,
    timestamp: Option<i64>,
    key: Part,
    value: Part,
    /// The range in the chunk's headers.
    headers: Range<usize>,
}

enum BufferEntry {
    Message(BufferedMessage),
    End(i64),
    Error(Code, String),
}

#[derive(Default)]
struct MessageChunk {
    bytes: Vec<u8>,
    headers: Vec<(Part, Part)>,
    entries: VecDeque<BufferEntry>,
    /// The memory that the chunk has taken.
    size: usize,
}

impl MessageChunk {
    fn add(&mut self, bytes: Option<&[u8]>) -> Part {
        let start = self.bytes.len();
        self.bytes.extend_from_slice(bytes?);
        self.size += self.bytes.len() - start;
        Some(start..self.bytes.len())
    }

    fn get(&self, part: &Part) -> Option<&[u8]> {
        part.clone().map(|range| &self.bytes[range])
    }
}

pub struct RawMessage<'a> {
    chunk: &'a MessageChunk,
    stored: BufferedMessage,
}

impl RawMessage<'_> {
    pub(super) fn offset(&self) -> i64 {
        self.stored.offset
    }

    /// Returns the epoch of the leader that stored the message, if the broker tells it.
    pub(super) fn epoch(&self) -> Option<i32> {
        Some(self.stored.epoch).filter(|epoch| *epoch >= 0)
    }

    pub(super) fn timestamp(&self) -> Option<i64> {
        self.stored.timestamp
    }

    pub(super) fn key(&self) -> Option<&[u8]> {
        self.chunk.get(&self.stored.key)
    }

    pub(super) fn value(&self) -> Option<&[u8]> {
        self.chunk.get(&self.stored.value)
    }

    pub(super) fn headers(&self) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> {
        let headers = self.chunk.headers[self.stored.headers.clone()].iter();
        headers.map(|(name, value)| (self.chunk.get(name).unwrap_or_default(), self.chunk.get(value)))
    }
}

pub(super) enum PartitionEvent<'a> {
    Message(RawMessage<'a>),
    /// The client has fetched everything before this offset, which was the partition's end.
    End(i64),
    Error(Code, String),
}

#[derive(Default)]
pub(super) struct Buffer {
    chunks: VecDeque<MessageChunk>,
    /// The memory that the chunks take.
    pub(super) size: usize,
    pub(super) count: usize,
}

impl Buffer {
    #[inline]
    pub(super) fn push(&mut self, fetched: &FetchResult<'_>) {
        if self.chunks.back().is_none_or(|chunk| chunk.size >= CHUNK_BYTES) {
            self.chunks.push_back(MessageChunk::default());
        }
        let Some(chunk) = self.chunks.back_mut() else { return };
        let (before, first_header) = (chunk.size, chunk.headers.len());
        let entry = match fetched.error() {
            Some((Code::PartitionEOF, _)) => BufferEntry::End(fetched.offset()),
            Some((code, text)) => BufferEntry::Error(code, String::from_utf8_lossy(text).into_owned()),
            None => {
                for (name, value) in fetched.headers() {
                    let header = (chunk.add(Some(name)), chunk.add(value));
                    chunk.headers.push(header);
                    chunk.size += size_of::<(Part, Part)>();
                }
                let (key, value, headers) =
                    (chunk.add(fetched.key()), chunk.add(fetched.value()), first_header..chunk.headers.len());
                BufferEntry::Message(BufferedMessage {
                    offset: fetched.offset(),
                    epoch: fetched.epoch(),
                    timestamp: fetched.timestamp(),
                    key,
                    value,
                    headers,
                })
            }
        };
        chunk.entries.push_back(entry);
        chunk.size += size_of::<BufferEntry>();
        self.size += chunk.size - before;
        self.count += 1;
    }

    #[inline]
    pub(super) fn pop(&mut self) -> Option<PartitionEvent<'_>> {
        self.trim();
        let chunk = self.chunks.front_mut()?;
        self.count -= 1;
        Some(match chunk.entries.pop_front()? {
            BufferEntry::Message(stored) => PartitionEvent::Message(RawMessage { chunk, stored }),
            BufferEntry::End(offset) => PartitionEvent::End(offset),
            BufferEntry::Error(code, text) => PartitionEvent::Error(code, text),
        })
    }

    /// Frees the first chunk if it was read.
    #[inline]
    pub(super) fn trim(&mut self) {
        if self.chunks.front().is_some_and(|chunk| chunk.entries.is_empty()) {
            self.size -= self.chunks.pop_front().map_or(0, |chunk| chunk.size);
        }
    }
}
