//! The formats of whole files.

#[cfg(feature = "avro")]
pub(crate) mod avro;
pub(crate) mod lines;
#[cfg(feature = "parquet")]
pub(crate) mod parquet;

use tidemill::UserError;

use crate::location::InputFile;

pub(crate) type Records<T> = Box<dyn Iterator<Item = Result<T, UserError>>>;

/// A format that a source can read.
pub trait ReadFormat<T>: Clone + Send + Sync + 'static {
    /// Returns the number of parts that can be read independently.
    fn parts(&self, _file: &InputFile) -> Result<usize, UserError> {
        Ok(1)
    }

    fn read(&self, file: &InputFile, part: usize) -> Result<Records<T>, UserError>;
}

/// A format that a sink can write.
pub trait WriteFormat<T>: Clone + Send + Sync + 'static {
    fn extension(&self) -> &str;

    fn write(&mut self, records: impl Iterator<Item = Result<T, UserError>>) -> Result<Vec<u8>, UserError>;
}
