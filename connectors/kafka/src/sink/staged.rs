//! The form of a message between its encoding and its sending. Checkpoints and savepoints store it.
//!
//! ```text
//! message := version (1 byte) | time (8 bytes) | field (key) | field (value) | field (headers)
//! headers := (field (key) | field (value))*
//! field   := length (4 bytes; all ones for null) | bytes                       numbers are little-endian
//! ```

use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::BaseRecord;
use tidemill::UserError;

const VERSION: u8 = 1;
const NULL: [u8; 4] = [0xff; 4];

/// Begins a message. The time 0 stands for the time of sending.
#[inline]
pub(super) fn begin(staged: &mut Vec<u8>, time: i64) {
    staged.push(VERSION);
    staged.extend_from_slice(&time.to_le_bytes());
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

/// Takes the first message off `staged`. Returns `None` if the bytes have another form.
#[inline]
pub(super) fn take<'a>(staged: &mut &'a [u8], topic: &'a str) -> Option<BaseRecord<'a, [u8], [u8]>> {
    let [VERSION] = take_array(staged)? else { return None };
    let mut record = BaseRecord::to(topic).timestamp(i64::from_le_bytes(take_array(staged)?));
    record.key = take_field(staged)?;
    record.payload = take_field(staged)?;
    let mut headers = take_field(staged)??;
    while !headers.is_empty() {
        let header = Header { key: str::from_utf8(take_field(&mut headers)??).ok()?, value: take_field(&mut headers)? };
        record.headers = Some(record.headers.unwrap_or_else(OwnedHeaders::new).insert(header));
    }
    Some(record)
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
