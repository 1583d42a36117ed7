//! Truncates RocksDB's write-ahead log at a record that a power failure left partly written.
//!
//! A sync covers all earlier writes. An unwritten sector and all later records therefore follow the last sync, and were
//! never acknowledged. Other damage may affect acknowledged writes, so it is left for RocksDB to refuse.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

/// The WAL consists of blocks. A record has one or more fragments, and no fragment crosses a block boundary.
const BLOCK_BYTES: usize = 32 << 10;

/// Fragment header: masked checksum of type and content (4 bytes), content length (2), type (1).
const HEADER_BYTES: usize = 7;

/// Unit of atomic disk writes.
const SECTOR_BYTES: usize = 512;

/// Truncates the WAL in `folder` at its first torn write.
pub(super) fn cut_off(folder: &Path) -> io::Result<()> {
    let mut logs = logs(folder)?;
    for number in 0..logs.len() {
        let Some(end) = torn_at(&fs::read(&logs[number])?) else { continue };
        let later = logs.split_off(number + 1);
        let torn = &logs[number];
        tracing::warn!(path = %torn.display(), end, "discarded writes that a power failure left incomplete");
        // Truncate the newest file first, so that an interruption leaves no gap.
        for path in later.iter().rev() {
            shorten(path, 0)?;
        }
        return shorten(torn, end);
    }
    Ok(())
}

/// Lists the WAL files, oldest first.
fn logs(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let entries = match fs::read_dir(folder) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(error),
    };
    let mut found = Vec::new();
    for entry in entries {
        let path = entry?.path();
        let number = path.file_stem().and_then(|stem| stem.to_str()?.parse::<u64>().ok());
        if let Some(number) = number.filter(|_| path.extension().is_some_and(|extension| extension == "log")) {
            found.push((number, path));
        }
    }
    found.sort();
    Ok(found.into_iter().map(|(_, path)| path).collect())
}

fn shorten(path: &Path, end: usize) -> io::Result<()> {
    let file = File::options().write(true).open(path)?;
    file.set_len(u64::try_from(end).unwrap_or(u64::MAX))?;
    file.sync_all()
}

/// Returns the offset of the first fragment with an unwritten sector, or `None` if no torn write is found.
fn torn_at(log: &[u8]) -> Option<usize> {
    let mut at = 0;
    while at + HEADER_BYTES <= log.len() {
        let left = BLOCK_BYTES - at % BLOCK_BYTES;
        if left < HEADER_BYTES {
            at += left;
            continue;
        }
        let (header, content) = log[at..].split_at(HEADER_BYTES);
        if is_unwritten(header) {
            return (!is_unwritten(content)).then_some(at);
        }
        let end = at + HEADER_BYTES + usize::from(u16::from_le_bytes([header[4], header[5]]));
        // RocksDB itself discards a fragment that extends past the end of the file.
        let checked = log.get(at + 6..end)?;
        if header[..4] != masked(checksum(checked)).to_le_bytes() {
            let sectors =
                (at / SECTOR_BYTES + 1..).map(|sector| sector * SECTOR_BYTES).take_while(|&start| start < end);
            let mut sectors = sectors.map(|start| &log[start..log.len().min(start + SECTOR_BYTES)]);
            return sectors.any(is_unwritten).then_some(at);
        }
        at = end;
    }
    None
}

/// Detects unwritten bytes, which file systems read as zeros.
fn is_unwritten(bytes: &[u8]) -> bool {
    bytes.iter().all(|&byte| byte == 0)
}

/// Masks a checksum as RocksDB does, because checksummed data may itself contain checksums.
fn masked(checksum: u32) -> u32 {
    checksum.rotate_right(15).wrapping_add(0xa282_ead8)
}

/// CRC-32C (Castagnoli).
fn checksum(bytes: &[u8]) -> u32 {
    !bytes.iter().fold(!0, |crc: u32, &byte| TABLE[usize::from(crc.to_le_bytes()[0] ^ byte)] ^ (crc >> 8))
}

const TABLE: [u32; 256] = {
    let mut table = [0; 256];
    let mut index = 0;
    let mut byte = 0_u32;
    while index < table.len() {
        let mut crc = byte;
        let mut bit = 0;
        while bit < 8 {
            crc = if crc & 1 == 1 { (crc >> 1) ^ 0x82f6_3b78 } else { crc >> 1 };
            bit += 1;
        }
        table[index] = crc;
        index += 1;
        byte += 1;
    }
    table
};

#[cfg(test)]
mod tests {
    use super::*;

    /// Encodes `content` as a single fragment.
    fn piece(content: &[u8]) -> Vec<u8> {
        let checked = [&[1], content].concat();
        let length = u16::try_from(content.len()).expect("short");
        [&masked(checksum(&checked)).to_le_bytes()[..], &length.to_le_bytes(), &checked].concat()
    }

    #[test]
    fn checksum_matches_the_crc32c_test_vector() {
        assert_eq!(checksum(b"123456789"), 0xe306_9283);
    }

    #[test]
    fn torn_record_is_distinguished_from_damage() {
        let sound = piece(&[7; 300]);
        let last = piece(&[8; 2000]);
        let log = [&sound[..], &last].concat();
        let with = |range: std::ops::Range<usize>, byte| {
            let mut log = log.clone();
            log[range].fill(byte);
            log
        };
        let at = Some(sound.len());
        assert_eq!(torn_at(&log), None, "nothing is torn");
        assert_eq!(torn_at(&with(512..1024, 0)), at, "a sector in its middle");
        assert_eq!(torn_at(&with(2048..log.len(), 0)), at, "its end");
        assert_eq!(torn_at(&with(sound.len()..512, 0)), at, "its beginning");
        assert_eq!(torn_at(&with(600..601, 9)), None, "a damaged byte is no torn write");
        assert_eq!(torn_at(&with(100..101, 9)), None, "nor is one in an earlier record");
        assert_eq!(torn_at(&with(sound.len()..log.len(), 0)), None, "nothing of it was written: it is not there");
        assert_eq!(torn_at(&log[..1500]), None, "RocksDB drops by itself what was cut short");
    }
}
