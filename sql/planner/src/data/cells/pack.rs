//! Many rows in one string of bytes. Each has a hash of 8 bytes, a length of 4, and its cells. No checkpoint holds this.

use super::{Cells, CellsRef, short};

/// Appends a row to a pack.
#[inline]
pub fn pack_row(pack: &mut Vec<u8>, hash: u64, cells: &Cells) {
    pack.extend_from_slice(&hash.to_le_bytes());
    pack.extend_from_slice(&short(cells.0.len()).to_le_bytes());
    pack.extend_from_slice(&cells.0);
}

/// Returns the rows of a pack with their hashes.
#[inline]
pub fn packed_rows(mut pack: &[u8]) -> impl Iterator<Item = (u64, CellsRef<'_>)> {
    std::iter::from_fn(move || {
        let (hash, rest) = pack.split_first_chunk()?;
        let (length, rest) = rest.split_first_chunk().expect("a length follows each hash");
        let (cells, rest) = rest.split_at(u32::from_le_bytes(*length) as usize);
        pack = rest;
        Some((u64::from_le_bytes(*hash), CellsRef(cells)))
    })
}
