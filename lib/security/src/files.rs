//! Files that hold keys and tokens. Only their owner can read them, and they are replaced atomically.

use std::fs::{self, File};
use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::Error;

/// Format version of [`encode`].
const VERSION: u8 = 1;

/// Enough for a system's whole CA bundle.
const BYTES_MAX: u64 = 1 << 20;

/// Writes a private file durably.
pub fn write(path: &Path, bytes: &[u8]) -> Result<(), Error> {
    tidemill_durable::write(path, 0o600, bytes).map_err(Error::io("write", path))
}

/// Reads a small file.
///
/// # Errors
///
/// Fails if the file is unreadable or larger than 1 MiB.
pub fn read(path: &Path) -> Result<Vec<u8>, Error> {
    let mut bytes = Vec::new();
    let mut file = File::open(path).map_err(Error::io("read", path))?.take(BYTES_MAX + 1);
    file.read_to_end(&mut bytes).map_err(Error::io("read", path))?;
    if file.limit() == 0 {
        return Err(Error::content(path, "the file exceeds 1 MiB, so it is not a key or token; check the path"));
    }
    Ok(bytes)
}

/// Warns if all users of this machine may read a file with a secret.
pub fn warn_if_public(path: &Path) {
    let allows = |path: &Path, mode: u32| fs::metadata(path).is_ok_and(|found| found.mode() & mode != 0);
    let whole = fs::canonicalize(path).unwrap_or_default();
    if allows(&whole, 0o004) && whole.ancestors().skip(1).all(|folder| allows(folder, 0o001)) {
        tracing::warn!("all users and jobs on this machine can read {}; run `chmod 600` on it", path.display());
    }
}

/// Tells whether both files exist, and the first was written later.
pub fn is_newer(path: &Path, than: &Path) -> bool {
    let written = |path: &Path| fs::metadata(path).and_then(|found| found.modified()).ok();
    written(path).zip(written(than)).is_some_and(|(one, other)| one > other)
}

/// Decodes ASCII text that an editor may have saved as UTF-8 or UTF-16, with or without a byte order mark.
pub fn ascii(bytes: &[u8]) -> String {
    bytes.iter().filter(|byte| byte.is_ascii() && **byte != 0).map(|&byte| char::from(byte)).collect()
}

/// Encodes a value after a version byte.
pub fn encode(value: &impl Serialize) -> Vec<u8> {
    postcard::to_extend(value, vec![VERSION]).expect("postcard encodes all of this crate's types")
}

/// Reverses [`encode`]. Returns `None` for damaged bytes or another version.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    postcard::from_bytes(bytes.strip_prefix(&[VERSION])?).ok()
}

/// Reads an [`encode`]d value. Returns `None` if the file does not exist.
pub fn load<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, Error> {
    if !path.try_exists().map_err(Error::io("find", path))? {
        return Ok(None);
    }
    let damaged = "the file is damaged or from a newer release; remove it and join again with security.join-file";
    decode(&read(path)?).map(Some).ok_or_else(|| Error::content(path, damaged))
}
