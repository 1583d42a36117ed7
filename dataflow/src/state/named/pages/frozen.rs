//! The snapshot of a paged state. A checkpoint retains both tables; a savepoint merges them into the heap format.

use std::collections::BTreeMap;
use std::marker::PhantomData;

use tidemill_model::key::Key;
use tidemill_model::key_group::KeyGroup;

use super::page::{Page, PageKey};
use crate::codec::borrowed;
use crate::engine::snapshot::ValueEncoding;
use crate::record::{self, Data};
use crate::state::snapshot::frozen::{decode_chunks, encode_chunks};
use crate::state::{KeyedStateSnapshot, RocksStateFiles, Table};

pub(super) struct PagesSnapshot<K, U, V, C> {
    whole: Box<dyn KeyedStateSnapshot>,
    pages: Box<dyn KeyedStateSnapshot>,
    stored: Option<RocksStateFiles>,
    join: fn(BTreeMap<U, V>) -> C,
    key: PhantomData<fn() -> K>,
}

impl<K, U, V, C> PagesSnapshot<K, U, V, C> {
    pub(super) fn new(
        whole: Box<dyn KeyedStateSnapshot>,
        pages: Box<dyn KeyedStateSnapshot>,
        join: fn(BTreeMap<U, V>) -> C,
    ) -> Self {
        let number = pages.stored().map(|pages| pages.number);
        let stored = whole.stored().map(|whole| RocksStateFiles { pages: number, ..whole.clone() });
        Self { whole, pages, stored, join, key: PhantomData }
    }
}

impl<K: Key, U: Ord + Data, V: Data, C: Data> KeyedStateSnapshot for PagesSnapshot<K, U, V, C> {
    fn groups(&self) -> Vec<(KeyGroup, u64)> {
        self.whole.groups()
    }

    fn encode(&self, index: usize, form: ValueEncoding, section: &mut Vec<u8>) -> Result<u64, record::Error> {
        let mut bytes = Vec::new();
        if self.pages.encode(index, ValueEncoding::Wire, &mut bytes)? == 0 {
            return self.whole.encode(index, form, section);
        }
        let mut large: Table<K, BTreeMap<U, V>> = Table::new();
        decode_chunks(ValueEncoding::Wire, &std::mem::take(&mut bytes), |chunk: Vec<(PageKey<K>, Page<U, V>)>| {
            for (PageKey { key, .. }, page) in chunk {
                let Page::Entries(entries) = page else { continue };
                match large.get_mut(key.key_hash(), |other| *other == key) {
                    Some(all) => all.extend(entries),
                    None => large.put(key.key_hash(), key, entries),
                }
            }
            Ok(())
        })?;
        let count = self.whole.encode(index, ValueEncoding::Wire, &mut bytes)?;
        decode_chunks(ValueEncoding::Wire, &bytes, |mut chunk: Vec<(K, C)>| {
            for (key, collection) in &mut chunk {
                if let Some(entries) = large.remove(key.key_hash(), |other| other == key) {
                    *collection = (self.join)(entries);
                }
            }
            encode_chunks(&borrowed(&chunk), form, section)?;
            Ok(())
        })?;
        Ok(count)
    }

    fn stored(&self) -> Option<&RocksStateFiles> {
        self.stored.as_ref()
    }

    fn changes_since(&self) -> Option<u64> {
        self.whole.changes_since()
    }
}
