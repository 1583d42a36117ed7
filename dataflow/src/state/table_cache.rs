//! What a keyed table asks of a cache in front of a disk.

use tidemill_model::key::KeyHash;

use super::FrozenState;
use super::groups::Groups;
use crate::user_error::UserError;

/// Shows a key with its value; answers whether to go on.
pub(super) type Each<'a, K, V> = &'a mut dyn FnMut(KeyHash, K, V) -> bool;

/// Shows a key with its value, to be changed; answers whether it was.
pub(super) type Revise<'a, K, V> = &'a mut dyn FnMut(KeyHash, &K, &mut V) -> bool;

/// Says which entries of a state are in the tables of its groups, while all are on disk.
///
/// It is a trait so that the code, which is large and made for each type of a program, is not in programs that have their
/// state in memory.
pub(crate) trait TableCache<K, V> {
    /// These hashes are used next: what is missing of them is read together.
    fn prepare(&mut self, hashes: &mut dyn Iterator<Item = KeyHash>, groups: &mut Groups<K, V>);

    /// Has the entries of a hash in memory.
    fn look(&mut self, hash: KeyHash, groups: &mut Groups<K, V>);

    /// Has the entries of a hash in memory, to be changed.
    fn change(&mut self, hash: KeyHash, groups: &mut Groups<K, V>);

    /// The entries of a hash that is in memory have grown by about so many bytes.
    fn note_growth(&mut self, hash: KeyHash, bytes: usize);

    /// Whether everything could be read and written since the last time.
    fn check(&mut self) -> Result<(), UserError>;

    /// Looks at some hashes on disk, each time at others, and takes out what `keep` refuses.
    fn retain_some(&mut self, budget: usize, groups: &mut Groups<K, V>, keep: &mut dyn FnMut(&K, &mut V) -> bool);

    /// Shows each key with its value, which may be changed; `each` answers whether it was. Nothing is in use yet.
    fn revise(&mut self, groups: &mut Groups<K, V>, each: Revise<'_, K, V>);

    /// Shows each key with its value, and takes all away, unless `each` stops it.
    fn drain(&mut self, groups: &mut Groups<K, V>, each: Each<'_, K, V>);

    /// Takes in entries of a snapshot, whose hashes no entry has yet.
    fn take_in(&mut self, entries: Vec<(KeyHash, K, V)>);

    /// Everything as it is now: what is changed is written by whoever writes the snapshot.
    fn freeze(&mut self, groups: &mut Groups<K, V>) -> Box<dyn FrozenState>;

    /// How much memory it takes to know what is in memory.
    #[cfg(all(test, feature = "rocksdb"))]
    fn index_bytes(&self) -> usize;
}
