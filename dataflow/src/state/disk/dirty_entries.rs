//! Dirty entries of a disk-backed state, handed to the snapshot writer at a barrier.

use tidemill_model::key::KeyHash;

use super::entries::FrozenEntries;
#[cfg(feature = "rocksdb")]
use super::entries::HashEncoder;
#[cfg(feature = "rocksdb")]
use crate::user_error::UserError;

/// A state's dirty entries as of a barrier. A hash is dirty if it occurs more often in `changed` than in `evicted`.
#[cfg_attr(not(feature = "rocksdb"), expect(dead_code, reason = "only a store writes them"))]
pub(crate) struct DirtyEntries {
    pub(super) entries: Box<dyn FrozenEntries>,
    pub(super) changed: Vec<KeyHash>,
    pub(super) evicted: Vec<KeyHash>,
}

#[cfg(feature = "rocksdb")]
impl DirtyEntries {
    /// Passes each dirty hash and its encoded entries to `write`, in hash order.
    pub(super) fn try_for_each(
        self,
        mut write: impl FnMut(KeyHash, &[u8]) -> Result<(), UserError>,
    ) -> Result<(), UserError> {
        let Self { mut entries, mut changed, mut evicted } = self;
        changed.sort_unstable();
        evicted.sort_unstable();
        let mut evicted = evicted.into_iter().peekable();
        let mut encoder = HashEncoder::default();
        for same in changed.chunk_by(PartialEq::eq) {
            let hash = same[0];
            let mut times = 0;
            while evicted.next_if(|other| *other <= hash).is_some() {
                times += 1;
            }
            if times < same.len() {
                write(hash, &entries.take(hash, &mut encoder)?)?;
            }
        }
        Ok(())
    }
}
