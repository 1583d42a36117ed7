//! Gives records the form in which they would return from disk, so that results do not depend on what has spilled.
//!
//! That form differs only in fields that serde skips. Records that provably have none pass untouched, and so do records
//! that visibly have some, because those never spill. All others are encoded and decoded on their arrival.

use tidemill_model::key::KeyHash;

use crate::codec::{EncodingPurpose, SkippedFields, TypeEncoding, carrier, skipped_fields};
use crate::record::{self, Batch, Data, decode_batch, encode_batch_for};

/// The records whose keys are all compared with their copies'. Of later batches, only the first is.
const COMPARED_RECORDS: usize = 64 * 1024;

pub(super) struct RecordReset<T> {
    records: usize,
    bytes: Vec<u8>,
    copies: Batch<T>,
}

impl<T: Data> RecordReset<T> {
    /// Returns `None` if records of this type need no reset.
    pub(super) fn new() -> Option<Self> {
        let is_needed = matches!(skipped_fields::<T>(), SkippedFields::Unproven(_));
        is_needed.then(|| Self { records: 0, bytes: Vec::new(), copies: Vec::new().into() })
    }

    /// Returns the copies of a batch. Refuses records whose key comes from a skipped field.
    #[inline(never)]
    pub(super) fn apply(
        &mut self,
        batch: &Batch<T>,
        hash: &mut dyn FnMut(&T) -> Option<KeyHash>,
    ) -> Result<&mut Batch<T>, record::Error> {
        let encoding = carrier(&batch.records)?;
        if encoding != TypeEncoding::Position || self.copy_one_by_one(batch).is_err() {
            self.copies.clear();
            for part in encode_batch_for(batch, encoding, EncodingPurpose::Sent)? {
                self.copies.records.append(&mut decode_batch(&part)?.records);
            }
        }
        self.copies.times.clone_from(&batch.times);

        let compared = COMPARED_RECORDS.saturating_sub(self.records).max(1);
        self.records += batch.records.len();
        let mut pairs = batch.records.iter().zip(&self.copies.records).take(compared);
        if pairs.any(|(record, copy)| hash(record) != hash(copy)) {
            let reason = "their key comes from a field that serde skips; serialize that field".to_owned();
            return Err(record::Error::Encode { record_type: std::any::type_name::<T>(), reason });
        }
        Ok(&mut self.copies)
    }

    /// Takes a way that is faster than the wire form, which first sorts the fields into columns.
    fn copy_one_by_one(&mut self, batch: &Batch<T>) -> postcard::Result<()> {
        self.copies.clear();
        for record in &batch.records {
            self.bytes.clear();
            postcard::to_io(record, &mut self.bytes)?;
            self.copies.records.push(postcard::from_bytes(&self.bytes)?);
        }
        Ok(())
    }
}
