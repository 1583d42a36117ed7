//! Reads a spilled partition, and divides it if it is too large for the memory.

use bytes::Bytes;
use tidemill_model::key::{Key, KeyHash};

use super::log::LocatedSegment;
use super::segment::SegmentKind;
use super::{Error, Spill, SpillBudget, SpillLog};
use crate::engine::snapshot::ValueEncoding;
use crate::record::{Batch, Data};
use crate::state::heap::table::Table;
use crate::state::snapshot::frozen::decode_chunks;
use crate::state::{decode_stored_batch, part_of};

/// Adds spilled records to entries, as their operator would have.
pub(crate) trait RecordFolder<K, V, T>: Send {
    fn hash(&mut self, record: &T) -> KeyHash;

    fn fold(&mut self, table: &mut Table<K, V>, batch: Batch<T>);

    /// Returns a folder for another thread.
    fn duplicate(&self) -> Box<dyn RecordFolder<K, V, T>>;
}

pub(crate) enum SpilledChunk<T> {
    /// A snapshot's section in the wire form.
    Entries(Bytes),
    Records(Batch<T>),
}

/// The segments of one partition, in their order. It keeps their files open.
#[derive(Default)]
pub(crate) struct SpilledPartition(Vec<LocatedSegment>);

impl SpilledPartition {
    pub(crate) fn of<'a>(logs: impl IntoIterator<Item = &'a SpillLog>, partition: u32) -> Self {
        Self(logs.into_iter().flat_map(|log| log.located(partition)).collect())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Estimates the size of the partition's table, if each record has a new key.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.0.iter().map(|located| located.1.memory_bytes).sum()
    }

    pub(crate) fn chunks<T: Data>(&self) -> impl Iterator<Item = Result<SpilledChunk<T>, Error>> {
        self.0.iter().map(|located| {
            let bytes = located.read()?;
            Ok(match located.1.kind {
                SegmentKind::Entries => SpilledChunk::Entries(bytes),
                SegmentKind::Records => SpilledChunk::Records(decode_stored_batch(&bytes)?),
            })
        })
    }

    /// Reads the entries into an empty table, and adds the records to them. Reusing the table saves its growth.
    /// A value in `originals` takes the place of the one that was written from it.
    pub(crate) fn load<K: Key, V: Data, T: Data>(
        &self,
        table: &mut Table<K, V>,
        originals: Option<&Table<K, V>>,
        folder: &mut dyn RecordFolder<K, V, T>,
    ) -> Result<(), Error> {
        for chunk in self.chunks() {
            match chunk? {
                SpilledChunk::Entries(section) => {
                    decode_chunks(ValueEncoding::Wire, &section, |entries: Vec<(K, V)>| {
                        for (key, value) in entries {
                            let hash = key.key_hash();
                            let original = originals.and_then(|originals| originals.get(hash, |other| *other == key));
                            table.put(hash, key, original.cloned().unwrap_or(value));
                        }
                        Ok(())
                    })?
                }
                SpilledChunk::Records(batch) => folder.fold(table, batch),
            }
        }
        Ok(())
    }

    /// Divides the partition by [`part_of`], through a further log.
    pub(crate) fn divide<K: Key, V: Data, T: Data>(
        self,
        parts: u32,
        budget: &SpillBudget,
        hash: &mut dyn FnMut(&T) -> KeyHash,
    ) -> Result<Vec<Self>, Error> {
        if parts == 1 {
            return Ok(vec![self]);
        }
        let mut divided = Spill::<K, V, T>::new(budget.without_misses(), 0..parts);
        let (mut entries, mut entry_bytes) = (Vec::new(), 0);
        for (located, chunk) in self.0.iter().zip(self.chunks()) {
            match chunk? {
                SpilledChunk::Entries(section) => {
                    decode_chunks(ValueEncoding::Wire, &section, |chunk: Vec<(K, V)>| {
                        entries.extend(chunk.into_iter().map(|entry| (part_of(entry.0.key_hash(), parts), entry)));
                        Ok(())
                    })?;
                    entry_bytes += located.1.memory_bytes;
                    if entry_bytes > budget.buffer_bytes() {
                        entry_bytes = 0;
                        append_by_part(&mut divided, &mut entries)?;
                    }
                }
                SpilledChunk::Records(batch) => {
                    append_by_part(&mut divided, &mut entries)?;
                    for (record, time) in batch.records.into_iter().zip(batch.times) {
                        divided.push(part_of(hash(&record), parts), record, time);
                    }
                    divided.flush_if_full()?;
                }
            }
        }
        append_by_part(&mut divided, &mut entries)?;
        divided.flush()?;
        Ok((0..parts).map(|part| divided.partition(part)).collect())
    }
}

fn append_by_part<K: Key, V: Data, T: Data>(
    divided: &mut Spill<K, V, T>,
    entries: &mut Vec<(u32, (K, V))>,
) -> Result<(), Error> {
    // Places break ties, so a later entry still replaces an earlier one.
    let mut order: Vec<(u32, usize)> = entries.iter().map(|(part, _)| *part).zip(0..).collect();
    order.sort_unstable();
    for of_part in order.chunk_by(|one, other| one.0 == other.0) {
        let listed = of_part.iter().map(|&(_, place)| {
            let (_, (key, value)) = &entries[place];
            (key, value)
        });
        divided.append_entries(of_part[0].0, listed)?;
    }
    entries.clear();
    Ok(())
}
