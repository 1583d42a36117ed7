//! A sink that hands its records to the program that called `execute`, or to the service that requested the job.

use std::marker::PhantomData;

use bytes::{BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};
use tidemill_model::execution::{Failure, FailureKind};
use tidemill_model::protocol::CollectedRecords;

use super::Sink;
use crate::engine::snapshot::StateId;
use crate::id::OperatorIndex;
use crate::operator_name::OperatorName;
use crate::push::{Push, TaskStopped};
use crate::record::{ControlElement, Data, Timestamp, batch_capacity, decode, encode};
use crate::state::{decode_described, encode_described};
use crate::task::{TaskContext, TaskSetup};

/// Limit on one subtask's encoded records, which are held in memory and sent in one message.
const COLLECTED_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Size of each encoded batch's little-endian length prefix.
const LENGTH_BYTES: usize = 4;

/// Set in a batch's length prefix if the batch describes its type.
const DESCRIBED_BIT: u32 = 1 << 31;

/// The program that reads the collected records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CollectReader {
    /// The job's own program, which has the same type.
    SameProgram,
    /// Another program. The records describe their type, so that a different type cannot misread them.
    OtherProgram,
}

/// An error in decoding collected records.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The bytes end within a batch.
    #[error("cannot read collected records: {left} bytes are left over, the result is damaged")]
    Truncated {
        /// Number of bytes left over.
        left: usize,
    },
    /// Another program tries to read records that do not describe their type.
    #[error(
        "cannot read collected records: only the program that submitted itself knows their type; submit the job with \
         JobClient::submit"
    )]
    Undescribed,
    /// A batch cannot be decoded.
    #[error("cannot read collected records: {0}")]
    Record(#[from] crate::record::Error),
}

/// Collects up to 64 MiB of encoded records per subtask.
pub struct CollectSink<T> {
    collect_index: u32,
    reader: CollectReader,
    operator: OperatorIndex,
    records: PhantomData<fn(T)>,
}

impl<T> CollectSink<T> {
    /// Creates the sink for the program's `collect()` call number `collect_index`.
    #[must_use]
    pub fn new(collect_index: u32, operator: OperatorIndex) -> Self {
        Self { collect_index, reader: CollectReader::SameProgram, operator, records: PhantomData }
    }

    /// Sets the program for which the records are encoded.
    #[must_use]
    pub fn read_by(self, reader: CollectReader) -> Self {
        Self { reader, ..self }
    }
}

impl<T> Clone for CollectSink<T> {
    fn clone(&self) -> Self {
        Self { records: PhantomData, ..*self }
    }
}

/// Name of the state that holds the collected records.
pub(super) const COLLECTED: &str = "collected";

/// Encoded records, in a snapshot.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Collected(Bytes);

/// Collects one subtask's records.
pub struct CollectWriter<T> {
    collect_index: u32,
    reader: CollectReader,
    state: StateId,
    batch: Vec<T>,
    bytes: BytesMut,
    operator: OperatorName,
    context: TaskContext,
}

impl<T: Data> Sink<T> for CollectSink<T> {
    type Writer = CollectWriter<T>;

    fn check_state(&self, setup: &TaskSetup) -> Result<(), Failure> {
        setup.restored_values::<Collected>(&setup.context().operator_uid(self.operator).state(COLLECTED)).map(drop)
    }

    fn open(&self, setup: &TaskSetup) -> Result<CollectWriter<T>, Failure> {
        let context = setup.context();
        let state = context.operator_uid(self.operator).state(COLLECTED);
        let restored = setup.restored_values::<Collected>(&state)?;
        Ok(CollectWriter {
            collect_index: self.collect_index,
            reader: self.reader,
            state,
            batch: Vec::new(),
            bytes: restored.iter().flat_map(|Collected(bytes)| bytes).copied().collect(),
            operator: context.operator_name(self.operator),
            context: context.clone(),
        })
    }
}

impl<T: Data> CollectWriter<T> {
    fn fail(&self, message: String) -> TaskStopped {
        self.context.fail(self.context.failure(FailureKind::InvalidInput, Some(&self.operator), message))
    }

    #[cold]
    fn encode(&mut self) -> Result<(), TaskStopped> {
        let is_described = self.reader == CollectReader::OtherProgram;
        let encoded = if is_described { encode_described(&self.batch) } else { encode(&self.batch) };
        let encoded = encoded.map_err(|error| self.fail(error.to_string()))?;
        self.context.count_out(u64::try_from(self.batch.len()).unwrap_or(u64::MAX));
        self.batch.clear();
        let length = u32::try_from(encoded.len()).unwrap_or(u32::MAX);
        if self.bytes.len() + LENGTH_BYTES + encoded.len() > COLLECTED_BYTES_MAX {
            return Err(self.fail(format!(
                "cannot collect records: a subtask has more than {COLLECTED_BYTES_MAX} bytes of them; write them to \
                 a file instead, with write_as_csv_with() or write_as_text()"
            )));
        }
        self.bytes.put_u32_le(if is_described { length | DESCRIBED_BIT } else { length });
        self.bytes.put_slice(&encoded);
        Ok(())
    }
}

impl<T: Data> Push<T> for CollectWriter<T> {
    #[inline]
    fn push(&mut self, record: T, _time: Timestamp) -> Result<(), TaskStopped> {
        self.batch.push(record);
        if self.batch.len() >= batch_capacity::<T>() { self.encode() } else { Ok(()) }
    }

    fn control(&mut self, control: ControlElement) -> Result<(), TaskStopped> {
        let ends = matches!(control, ControlElement::EndOfInput | ControlElement::FinishedBefore);
        if ends || (matches!(control, ControlElement::Barrier(_)) && self.context.takes_checkpoints()) {
            if !self.batch.is_empty() {
                self.encode()?;
            }
            self.context.keep_value(self.state.clone(), Collected(Bytes::copy_from_slice(&self.bytes)));
        }
        if ends {
            let records = std::mem::take(&mut self.bytes).freeze();
            let collect_index = self.collect_index;
            let subtask = self.context.subtask();
            self.context.hand_out(CollectedRecords { collect_index, subtask, records });
        }
        Ok(())
    }

    fn flush(&mut self) -> Result<(), TaskStopped> {
        Ok(())
    }
}

/// Decodes one subtask's collected records.
pub fn read_collected<T: Data>(mut bytes: Bytes, reader: CollectReader) -> Result<Vec<T>, Error> {
    let mut records = Vec::new();
    while !bytes.is_empty() {
        let length = bytes.get(..LENGTH_BYTES).and_then(|length| length.try_into().ok()).map(u32::from_le_bytes);
        let is_described = length.is_some_and(|length| length & DESCRIBED_BIT != 0);
        let length = length.and_then(|length| usize::try_from(length & !DESCRIBED_BIT).ok());
        let Some(end) = length.map(|length| LENGTH_BYTES + length).filter(|end| *end <= bytes.len()) else {
            return Err(Error::Truncated { left: bytes.len() });
        };
        let batch = bytes.split_to(end);
        records.extend(match reader {
            _ if is_described => decode_described::<Vec<T>>(&batch[LENGTH_BYTES..])?,
            CollectReader::SameProgram => decode::<T>(&batch[LENGTH_BYTES..])?,
            CollectReader::OtherProgram => return Err(Error::Undescribed),
        });
    }
    Ok(records)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damaged_collect_result_is_an_error() {
        let mut bytes = BytesMut::new();
        let batch = encode(&vec![1u64, 2]).unwrap();
        bytes.put_u32_le(u32::try_from(batch.len()).unwrap());
        bytes.put_slice(&batch);
        let bytes = bytes.freeze();
        let read = |bytes| read_collected::<u64>(bytes, CollectReader::SameProgram);
        assert!(matches!(read_collected::<u64>(bytes.clone(), CollectReader::OtherProgram), Err(Error::Undescribed)));
        assert_eq!(read(bytes.clone()).unwrap(), [1, 2]);
        for length in 1..bytes.len() {
            assert!(matches!(read(bytes.slice(..length)), Err(Error::Truncated { .. })));
        }
        assert!(read(Bytes::from_static(b"\xff\xff\xff\xffxxxx")).is_err());
    }
}
