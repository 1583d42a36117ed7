//! Encodes state numbers and key hashes as RocksDB keys.

use tidemill_model::key::KeyHash;

pub(super) const KEY_BYTES: usize = 12;

pub(super) fn key(state: u32, hash: KeyHash) -> [u8; KEY_BYTES] {
    let mut key = [0; KEY_BYTES];
    key[..4].copy_from_slice(&state.to_be_bytes());
    key[4..].copy_from_slice(&hash.0.to_be_bytes());
    key
}

/// Extracts the hash from a RocksDB key; `None` if the key is malformed.
pub(super) fn hash_of(key: &[u8]) -> Option<KeyHash> {
    let (_, hash) = key.split_first_chunk::<4>()?;
    Some(KeyHash(u64::from_be_bytes(hash.try_into().ok()?)))
}

/// Returns the exclusive upper bound of a state's keys.
pub(super) fn end_of(state: u32) -> Vec<u8> {
    match state.checked_add(1) {
        Some(next) => next.to_be_bytes().to_vec(),
        None => vec![u8::MAX; KEY_BYTES + 1],
    }
}
