//! The metadata file format of savepoints and checkpoints: `tidemill | version | CRC-32 | description`.

use tidemill_model::savepoint::Savepoint;

use super::Error;

const MAGIC: &[u8; 8] = b"tidemill";

/// Base folder of the relative paths in the metadata. The discriminant is the format version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum RelativePathBase {
    /// The metadata file's folder, which makes that folder relocatable.
    OwnFolder = 1,
    /// The parent folder, because the checkpoints of a job share files.
    FolderAbove = 2,
}

pub(super) fn encode(file: &str, savepoint: &Savepoint, base: RelativePathBase) -> Result<Vec<u8>, Error> {
    let mut body = postcard::to_allocvec(savepoint)
        .map_err(|error| Error::Metadata { file: file.to_owned(), reason: error.to_string() })?;
    body.extend(savepoint.program.iter().flatten());
    let checksum = crc32fast::hash(&body).to_le_bytes();
    Ok([MAGIC.as_slice(), &[base as u8], &checksum, &body].concat())
}

pub(super) fn decode(file: &str, bytes: &[u8]) -> Result<(Savepoint, RelativePathBase), Error> {
    let damaged = |reason: &str| Error::Metadata { file: file.to_owned(), reason: reason.to_owned() };
    let rest = bytes.strip_prefix(MAGIC.as_slice()).ok_or_else(|| damaged("the file is not savepoint metadata"))?;
    let (&version, rest) = rest.split_first().ok_or_else(|| damaged("the file is truncated"))?;
    let known =
        [RelativePathBase::OwnFolder, RelativePathBase::FolderAbove].into_iter().find(|base| *base as u8 == version);
    let Some(base) = known else {
        let newest = RelativePathBase::FolderAbove as u8;
        let reason = format!("format {version}, this program reads formats up to {newest}; use a newer release");
        return Err(damaged(&reason));
    };
    let (checksum, body) = rest.split_first_chunk().ok_or_else(|| damaged("the file is truncated"))?;
    if crc32fast::hash(body) != u32::from_le_bytes(*checksum) {
        return Err(damaged("its checksum is wrong"));
    }
    let (savepoint, rest) = postcard::take_from_bytes(body).map_err(|error| damaged(&error.to_string()))?;
    Ok((Savepoint { program: rest.first_chunk().copied(), ..savepoint }, base))
}
