//! The built-in formats CSV and JSON Lines, for folders.

use tidemill::{
    BadRecords, CsvOptions, CsvWriteOptions, Data, JsonOptions, RecordStream, TextInput, TextOutput, UserError,
    permanent,
};
use tidemill_types::Shape;

use super::lines::text_kind;
use super::{FileKind, ReadFormat, Records, WriteFormat};
use crate::location::InputFile;
use crate::partition::{PartitionField, WithPartitionFields, filling};

type EncodeRow<T> = Box<dyn FnMut(&T, &mut Vec<u8>) -> Result<(), String> + Send + Sync>;

/// CSV files, as `read_csv` reads them and `write_as_csv_with` writes them.
#[must_use]
pub struct CsvFiles<T> {
    reading: CsvOptions,
    writing: CsvWriteOptions,
    extension: String,
    /// Knows the header's columns. `None` before the first record.
    encode: Option<EncodeRow<T>>,
}

impl<T> CsvFiles<T> {
    /// Creates the format with the default options.
    pub fn new() -> Self {
        Self {
            reading: CsvOptions::default(),
            writing: CsvWriteOptions::default(),
            extension: "csv".to_owned(),
            encode: None,
        }
    }

    /// Sets the options for reading.
    pub fn reading(self, reading: CsvOptions) -> Self {
        Self { reading, ..self }
    }

    /// Sets the options for writing.
    pub fn writing(self, writing: CsvWriteOptions) -> Self {
        Self { writing, ..self }
    }

    /// Sets the ending of written files. `.gz` and `.zst` compress them, as in `csv.gz`. The default is `csv`.
    pub fn extension(self, extension: &str) -> Self {
        Self { extension: extension.trim_start_matches('.').to_owned(), ..self }
    }
}

impl<T> Default for CsvFiles<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T> Clone for CsvFiles<T> {
    fn clone(&self) -> Self {
        Self::new().reading(self.reading.clone()).writing(self.writing.to_owned()).extension(&self.extension)
    }
}

/// Reads a file with one of two functions: plainly, or with its folders' fields.
fn read<T: Data>(
    file: &InputFile,
    plain: impl FnOnce(TextInput) -> Result<RecordStream<T>, UserError>,
    filled: impl FnOnce(TextInput) -> Result<RecordStream<WithPartitionFields<T>>, UserError>,
) -> Result<Records<T>, UserError> {
    let (mut folders, text) = (PartitionField::of(&file.found.path, &Shape::of::<T>()), file.text()?);
    if folders.is_empty() {
        return Ok(super::of_text(plain(text)?));
    }
    let mut lines = filling(&mut folders, || filled(text))?;
    let next = move || filling(&mut folders, || lines.next());
    Ok(super::of_text(
        std::iter::from_fn(next).map(|line| line.map(|line| line.map(|WithPartitionFields(record)| record))),
    ))
}

impl<T: Data> ReadFormat<T> for CsvFiles<T> {
    fn read(&self, file: &InputFile, _part: usize) -> Result<Records<T>, UserError> {
        read(file, |text| self.reading.read(text), |text| self.reading.read(text))
    }

    fn bad_records(&self) -> BadRecords {
        self.reading.bad_records().clone()
    }
}

impl<T: Data> ReadFormat<T> for JsonOptions {
    fn read(&self, file: &InputFile, _part: usize) -> Result<Records<T>, UserError> {
        read(file, |text| Self::read(self, text), |text| Self::read(self, text))
    }

    fn bad_records(&self) -> BadRecords {
        Self::bad_records(self).clone()
    }
}

impl<T: Data> WriteFormat<T> for CsvFiles<T> {
    fn begin(&mut self, first: &T) -> Result<FileKind, UserError> {
        let has_parts = |shape: &Shape| matches!(shape.required(), Shape::Struct(_) | Shape::Tuple(_));
        if Shape::of::<T>().find(&|shape| matches!(shape, Shape::Optional(_)) && has_parts(shape)).is_some() {
            return Err(permanent(
                "an optional struct or tuple has no fixed columns; make its fields optional instead",
            ));
        }
        let mut output = self.writing.output();
        let heading = output.heading(Some(first)).map_err(permanent)?;
        self.encode = Some(Box::new(move |record, out| output.write(record, out)));
        text_kind(&self.extension, heading)
    }

    fn encode(&mut self, record: &T, out: &mut Vec<u8>) -> Result<(), UserError> {
        self.encode.as_mut().ok_or("the file has not begun")?(record, out).map_err(permanent)
    }
}
