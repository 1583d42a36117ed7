//! Appends the entries and records of spilled partitions to a log. A partition is a key group, or a part of one.

use std::marker::PhantomData;
use std::mem::needs_drop;
use std::ops::Range;

use tidemill_model::key::Key;

use super::segment::{Segment, SegmentKind};
use super::{Error, Poll, SpillBudget, SpillLog, SpilledChunk, SpilledPartition};
use crate::codec::{AnyType, EncodingPurpose, encode_list, heap_bytes, stored_carrier};
use crate::engine::snapshot::ValueEncoding;
use crate::record::{Data, Timestamp, not_encoded};
use crate::state::heap::table::Table;
use crate::state::snapshot::frozen::{decode_chunks, encode_entries};

/// A segment of entries ends at about this much memory. A reader holds one segment at a time.
const SEGMENT_MEMORY_BYTES: usize = 256 * 1024;

/// Records are aggregated early once they take this many times the bytes of the entries.
const RECORDS_PER_ENTRY_MAX: usize = 4;

/// The least that a segment of records counts as. Each takes memory and a read, however short it is.
const SEGMENT_BYTES_MIN: usize = 8 * 1024;

/// Each restore adds a log.
const LOGS_MAX: usize = 16;

struct RecordBuffer<T> {
    records: Vec<T>,
    times: Vec<Timestamp>,
    bytes: usize,
}

impl<T> Default for RecordBuffer<T> {
    fn default() -> Self {
        Self { records: Vec::new(), times: Vec::new(), bytes: 0 }
    }
}

/// Entries with a `V` for each `K`, and the records `T` that are still to be added to them.
///
/// Invariant: a key's entries precede its records. A later entry replaces an earlier one.
pub(crate) struct Spill<K, V, T> {
    budget: SpillBudget,
    partitions: Range<u32>,
    /// Oldest first.
    logs: Vec<SpillLog>,
    buffers: Vec<RecordBuffer<T>>,
    buffered_bytes: usize,
    state_bytes: usize,
    /// The number of segments that the last merge has left.
    merged_segments: usize,
    types: PhantomData<fn() -> (K, V)>,
}

impl<K: Key, V: Data, T: Data> Spill<K, V, T> {
    /// A table has up to twice as many slots as entries, and its former slots while it grows.
    const ENTRY_BYTES: usize = 2 * Table::<K, V>::slot_bytes();

    pub(crate) fn new(budget: SpillBudget, partitions: Range<u32>) -> Self {
        let buffers = partitions.clone().map(|_| RecordBuffer::default()).collect();
        Self {
            budget,
            partitions,
            logs: Vec::new(),
            buffers,
            buffered_bytes: 0,
            state_bytes: 0,
            merged_segments: 0,
            types: PhantomData,
        }
    }

    /// Expects each record to add at least this much memory.
    pub(crate) fn with_state_per_record(self, state_bytes: usize) -> Self {
        Self { state_bytes, ..self }
    }

    /// Returns whether the partition has written segments.
    #[inline]
    pub(crate) fn has(&self, partition: u32) -> bool {
        self.logs.iter().any(|log| !log.segments(partition).is_empty())
    }

    /// Returns whether the partition has records that are not written yet.
    #[inline]
    pub(crate) fn is_buffering(&self, partition: u32) -> bool {
        !self.buffers[(partition - self.partitions.start) as usize].records.is_empty()
    }

    #[inline]
    pub(crate) fn push(&mut self, partition: u32, record: T, time: Timestamp) {
        let bytes = size_of::<(T, Timestamp)>() + heap_bytes(&record);
        let buffer = &mut self.buffers[(partition - self.partitions.start) as usize];
        buffer.records.push(record);
        buffer.times.push(time);
        buffer.bytes += bytes;
        self.buffered_bytes += bytes;
    }

    pub(crate) fn buffered_bytes(&self) -> usize {
        self.buffered_bytes
    }

    /// Writes the buffered records if they fill their memory.
    pub(crate) fn flush_if_full(&mut self) -> Result<(), Error> {
        if self.buffered_bytes > self.budget.buffer_bytes() { self.flush() } else { Ok(()) }
    }

    pub(crate) fn flush(&mut self) -> Result<(), Error> {
        for (index, partition) in self.partitions.clone().enumerate() {
            let RecordBuffer { records, times, bytes } = std::mem::take(&mut self.buffers[index]);
            if records.is_empty() {
                continue;
            }
            let batch = (&records[..], &times[..]);
            let of = AnyType::of::<(Vec<T>, Vec<Timestamp>)>();
            let encoded = encode_list(&batch, of, stored_carrier(&records)?, EncodingPurpose::Kept);
            let encoded = encoded.map_err(|error| not_encoded(std::any::type_name::<T>(), &error))?;
            // Each record may bring a new key, and an entry may retain its records.
            let is_retained = needs_drop::<(K, V)>() || size_of::<V>() == 0;
            let entry_bytes = records.len() * Self::ENTRY_BYTES + usize::from(is_retained) * bytes;
            let memory_bytes = entry_bytes.max(records.len() * self.state_bytes);
            self.budget.meter.misses.add(records.len() as u64 * u64::from(self.budget.counts_misses));
            self.append(partition, (SegmentKind::Records, memory_bytes), &encoded)?;
        }
        self.buffered_bytes = 0;
        Ok(())
    }

    pub(crate) fn append_entries<'a>(
        &mut self,
        partition: u32,
        entries: impl Iterator<Item = (&'a K, &'a V)>,
    ) -> Result<(), Error> {
        let (mut entries, mut segment, mut memory_bytes) = (entries.peekable(), Vec::new(), 0);
        while let Some((key, value)) = entries.next() {
            segment.push((key, value));
            memory_bytes += Self::ENTRY_BYTES + heap_bytes(key) + heap_bytes(value);
            if memory_bytes >= SEGMENT_MEMORY_BYTES || entries.peek().is_none() {
                let mut section = Vec::new();
                encode_entries(segment.drain(..), ValueEncoding::Wire, &mut section)?;
                self.append(partition, (SegmentKind::Entries, std::mem::take(&mut memory_bytes)), &section)?;
            }
        }
        Ok(())
    }

    /// Appends a snapshot's section in the wire form.
    pub(crate) fn append_section(&mut self, partition: u32, section: &[u8]) -> Result<(), Error> {
        if section.is_empty() { Ok(()) } else { self.append(partition, (SegmentKind::Entries, section.len()), section) }
    }

    fn append(&mut self, partition: u32, kind: (SegmentKind, usize), contents: &[u8]) -> Result<(), Error> {
        if self.logs.last().is_none_or(|log| log.origin.is_some()) {
            self.logs.push(SpillLog::create(&self.budget, &self.partitions)?);
        }
        self.logs.last_mut().map_or(Ok(()), |log| log.append(partition, kind, contents, &self.budget))
    }

    /// Returns the written segments of a partition.
    pub(crate) fn partition(&self, partition: u32) -> SpilledPartition {
        SpilledPartition::of(&self.logs, partition)
    }

    pub(crate) fn logs(&self) -> &[SpillLog] {
        &self.logs
    }

    /// Decodes all segments if their types have sets or keys that a changed program may merge.
    pub(crate) fn read_unproven(&self) -> Result<(), Error> {
        if !AnyType::of_entries::<K, V>().may_merge() && !AnyType::of::<T>().may_merge() {
            return Ok(());
        }
        for partition in self.partitions.clone() {
            for chunk in self.partition(partition).chunks::<T>() {
                if let SpilledChunk::Entries(section) = chunk? {
                    decode_chunks::<K, V>(ValueEncoding::Wire, &section, |_| Ok(()))?;
                }
            }
        }
        Ok(())
    }

    /// Returns the log that copies the restored log `origin`, which is empty at the first call.
    pub(crate) fn copy_of(&mut self, origin: u64) -> Result<&mut SpillLog, Error> {
        let known = self.logs.iter().position(|log| log.origin.is_some_and(|(id, _)| id == origin));
        if known.is_none() {
            let log = SpillLog::create(&self.budget, &self.partitions)?;
            self.logs.push(log);
            self.logs.last_mut().into_iter().for_each(|log| (log.id, log.origin) = (origin, Some((origin, 0))));
        }
        let index = known.unwrap_or(self.logs.len() - 1);
        Ok(&mut self.logs[index])
    }

    /// Discards the copies of restored logs that `is_wanted` rejects by their origin.
    pub(crate) fn retain_copies(&mut self, is_wanted: impl Fn(u64) -> bool) {
        self.logs.retain(|log| log.origin.is_none_or(|(origin, _)| is_wanted(origin)));
    }

    /// Estimates the size of all partitions' tables, if each record has a new key.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.segments().map(|segment| segment.memory_bytes).sum()
    }

    /// Copies all segments into one log, if restores have left many.
    pub(crate) fn join_if_many(&mut self) -> Result<(), Error> {
        if self.logs.len() <= LOGS_MAX {
            return Ok(());
        }
        let mut joined = SpillLog::create(&self.budget, &self.partitions)?;
        for partition in self.partitions.clone() {
            for located in self.logs.iter().flat_map(|log| log.located(partition)) {
                joined.append(partition, (located.1.kind, located.1.memory_bytes), &located.read()?, &self.budget)?;
            }
        }
        self.logs = vec![joined];
        Ok(())
    }

    /// Rewrites flushed records in long segments, if the short ones have become many. Each checkpoint adds some, and
    /// each takes memory.
    pub(crate) fn merge_if_scattered(&mut self, poll: Poll<'_>) -> Result<(), Error> {
        let bytes: usize = self.segments().map(|segment| segment.length).sum();
        let allowed = 2 * self.merged_segments + bytes.max(self.budget.memory_bytes) / SEGMENT_BYTES_MIN;
        if self.segments().count() <= allowed + self.partitions.len() {
            return self.join_if_many();
        }
        let mut merged = Self::new(self.budget.without_misses(), self.partitions.clone());
        for partition in self.partitions.clone() {
            let segments = self.logs.iter().flat_map(|log| log.segments(partition));
            for (segment, chunk) in segments.zip(self.partition(partition).chunks()) {
                poll()?;
                match chunk? {
                    SpilledChunk::Entries(section) => {
                        merged.flush()?;
                        merged.append(partition, (segment.kind, segment.memory_bytes), &section)?;
                    }
                    SpilledChunk::Records(batch) => {
                        for (record, time) in batch.records.into_iter().zip(batch.times) {
                            merged.push(partition, record, time);
                        }
                    }
                }
                if merged.buffered_bytes >= SEGMENT_MEMORY_BYTES {
                    merged.flush()?;
                }
            }
            merged.flush()?;
        }
        self.merged_segments = merged.segments().count();
        self.logs = merged.logs;
        Ok(())
    }

    fn segments(&self) -> impl Iterator<Item = &Segment> {
        self.logs.iter().flat_map(SpillLog::all_segments)
    }

    pub(crate) fn has_records(&self) -> bool {
        self.segments().any(|segment| segment.kind == SegmentKind::Records)
    }

    /// Returns whether to aggregate the records now, so that the use of the disk follows the keys and not the records.
    pub(crate) fn has_too_many_records(&self) -> bool {
        let (mut entries, mut records) = (0, 0);
        for segment in self.segments() {
            match segment.kind {
                SegmentKind::Entries => entries += segment.length,
                SegmentKind::Records => records += segment.length.max(SEGMENT_BYTES_MIN),
            }
        }
        records / RECORDS_PER_ENTRY_MAX > entries.max(self.budget.memory_bytes) || self.logs.len() > LOGS_MAX
    }
}
