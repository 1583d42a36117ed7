//! Entries that pass from one table to another without their encoding, which would reset their skipped fields.

use std::any::Any;
use std::sync::{Arc, Mutex, PoisonError};

use tidemill_model::key::{Key, KeyHash};

use super::kept::EncodedKeyGroup;

/// The entries of one key group, whatever their types. Clones share them, and each entry can be taken once.
#[derive(Debug, Clone)]
pub struct OriginalEntries(Arc<Mutex<Box<dyn Any + Send>>>);

impl OriginalEntries {
    pub(in crate::state) fn new<K: Send + 'static, V: Send + 'static>(entries: Vec<(K, V)>) -> Self {
        Self(Arc::new(Mutex::new(Box::new(entries))))
    }

    /// Removes the entries that `section` restores, and passes them to `each`.
    pub(super) fn take<K: Key, V: 'static>(&self, section: &EncodedKeyGroup, each: &mut dyn FnMut(KeyHash, K, V)) {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let entries: &mut Vec<(K, V)> = all.downcast_mut().expect("entries return to the state that they came from");
        for (key, value) in std::mem::take(entries) {
            let hash = key.key_hash();
            if section.restores(hash) {
                each(hash, key, value);
            } else {
                entries.push((key, value));
            }
        }
    }
}
