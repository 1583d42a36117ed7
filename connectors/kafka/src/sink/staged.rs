//! The form of a message between its encoding and its sending. Checkpoints and savepoints store it.
//!
//! ```text
//! message := version (1 byte) | time (8 bytes) | field (topic; only in version 2) | field (key) | field (value) | field (headers)
//! headers := (field (key) | field (value))*
//! field   := length (4 bytes; all ones for null) | bytes                       numbers are little-endian
//! ```

use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::BaseRecord;
use tidemill::UserError;

/// A message for the sink's own topic.
const PLAIN: u8 = 1;
const WITH_TOPIC: u8 = 2;
const NULL: [u8; 4] = [0xff; 4];

/// Begins a message. The time 0 stands for the time of sending.
#[inline]
pub(super) fn begin(staged: &mut Vec<u8>, time: i64, topic: Option<&str>) {
    staged.push(if topic.is_some() { WITH_TOPIC } else { PLAIN });
    staged.extend_from_slice(&time.to_le_bytes());
    topic.into_iter().for_each(|topic| bytes(staged, Some(topic.as_bytes())));
}

/// Appends a field with the bytes that `write` appends.
#[inline]
pub(super) fn field(
    staged: &mut Vec<u8>,
    write: impl FnOnce(&mut Vec<u8>) -> Result<(), UserError>,
) -> Result<(), UserError> {
    staged.extend_from_slice(&NULL);
    let start = staged.len();
    write(staged)?;
    // The caller refuses messages long before this limit.
    let length = u32::try_from(staged.len() - start).unwrap_or(u32::MAX);
    staged[start - NULL.len()..start].copy_from_slice(&length.to_le_bytes());
    Ok(())
}

/// Appends a field. `None` is null.
#[inline]
pub(super) fn bytes(staged: &mut Vec<u8>, bytes: Option<&[u8]>) {
    let length = bytes.and_then(|bytes| u32::try_from(bytes.len()).ok());
    staged.extend_from_slice(&length.map_or(NULL, u32::to_le_bytes));
    staged.extend_from_slice(bytes.unwrap_or_default());
}

pub(super) struct Staged<'a> {
    pub(super) topic: &'a str,
    pub(super) time: i64,
    pub(super) key: Option<&'a [u8]>,
    value: Option<&'a [u8]>,
    headers: &'a [u8],
    /// The length of the staged form.
    pub(super) length: usize,
}

impl<'a> Staged<'a> {
    /// Takes the first message off `staged`. `topic` is the sink's own topic.
    #[inline]
    pub(super) fn take(staged: &mut &'a [u8], topic: &'a str) -> Result<Self, UserError> {
        let before = staged.len();
        let mut parse = || {
            let ([version @ (PLAIN | WITH_TOPIC)], time) =
                (take_array(staged)?, i64::from_le_bytes(take_array(staged)?))
            else {
                return None;
            };
            let topic = if version == PLAIN { topic } else { str::from_utf8(take_field(staged)??).ok()? };
            let (key, value, headers) = (take_field(staged)?, take_field(staged)?, take_field(staged)??);
            Some(Self { topic, time, key, value, headers, length: before - staged.len() })
        };
        parse().ok_or_else(unknown)
    }

    #[inline]
    pub(super) fn record(&self) -> Result<BaseRecord<'a, [u8], [u8]>, UserError> {
        let (mut record, mut headers) = (BaseRecord::to(self.topic).timestamp(self.time), self.headers);
        (record.key, record.payload) = (self.key, self.value);
        while !headers.is_empty() {
            let mut parse = || {
                Some(Header { key: str::from_utf8(take_field(&mut headers)??).ok()?, value: take_field(&mut headers)? })
            };
            record.headers =
                Some(record.headers.unwrap_or_else(OwnedHeaders::new).insert(parse().ok_or_else(unknown)?));
        }
        Ok(record)
    }

    /// Returns the message for another topic, with headers that tell its own topic, its time and the refusal.
    pub(super) fn diverted(&self, to: &'a str, reason: &str) -> Result<BaseRecord<'a, [u8], [u8]>, UserError> {
        let mut record = self.record()?;
        let notes = [
            ("tidemill.topic", self.topic),
            ("tidemill.timestamp", &self.time.to_string()),
            ("tidemill.reason", reason),
        ];
        let add = |all: OwnedHeaders, (key, value)| all.insert(Header { key, value: Some(value) });
        record.headers = Some(notes.into_iter().fold(record.headers.unwrap_or_else(OwnedHeaders::new), add));
        Ok(BaseRecord { topic: to, timestamp: None, ..record })
    }
}

#[cold]
fn unknown() -> UserError {
    tidemill::permanent("cannot read staged records: another sink or a later release wrote them; restore with that")
}

fn take_array<const N: usize>(staged: &mut &[u8]) -> Option<[u8; N]> {
    staged.split_off(..N)?.try_into().ok()
}

fn take_field<'a>(staged: &mut &'a [u8]) -> Option<Option<&'a [u8]>> {
    match take_array(staged)? {
        NULL => Some(None),
        length => staged.split_off(..u32::from_le_bytes(length) as usize).map(Some),
    }
}
