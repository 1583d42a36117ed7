//! `write_as_csv_with`: records as delimited text files.

use std::path::Path;

use serde::Serialize;
use tidemill_dataflow::format::csv::{CsvRows, CsvStyle};
use tidemill_dataflow::pipe::Pipe;

use super::{DataStream, FileSink};

/// Options for `write_as_csv_with`. The default is comma-separated fields without a header.
///
/// ```
/// let options = tidemill::CsvWriteOptions::default().header(true).delimiter(';');
/// # let _ = options;
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CsvWriteOptions(CsvStyle);

impl Default for CsvWriteOptions {
    fn default() -> Self {
        Self(CsvStyle { delimiter: ',', header: false, formulas_as_text: false })
    }
}

impl CsvWriteOptions {
    /// Returns the format, for a connector that writes the files itself.
    #[must_use]
    pub fn output<T: crate::Data>(&self) -> impl crate::TextOutput<T> + use<T> {
        CsvRows::new(self.0)
    }

    /// Sets whether each file starts with a row of field names.
    ///
    /// Nested fields have dotted names, such as `city.name`. Unnamed fields are numbered from 1. All records must have
    /// the same fields.
    ///
    /// ```
    /// let options = tidemill::CsvWriteOptions::default().header(true);
    /// # let _ = options;
    /// ```
    #[must_use]
    pub fn header(mut self, header: bool) -> Self {
        self.0.header = header;
        self
    }

    /// Sets the field delimiter, which must not be a quote or a line break.
    ///
    /// ```
    /// let options = tidemill::CsvWriteOptions::default().delimiter('\t');
    /// # let _ = options;
    /// ```
    #[must_use]
    pub fn delimiter(mut self, delimiter: char) -> Self {
        self.0.delimiter = delimiter;
        self
    }

    /// Sets whether to prepend `'` to text starting with `=`, `+`, `-`, `@`, a tab or a carriage return.
    ///
    /// Spreadsheets evaluate such text as a formula. Enable this for files with untrusted text that users open in a
    /// spreadsheet. Programs that read the file see the `'`. Numbers are unchanged.
    ///
    /// ```
    /// let options = tidemill::CsvWriteOptions::default().formulas_as_text(true);
    /// # let _ = options;
    /// ```
    #[must_use]
    pub fn formulas_as_text(mut self, formulas_as_text: bool) -> Self {
        self.0.formulas_as_text = formulas_as_text;
        self
    }
}

impl<P: Pipe> DataStream<P> {
    /// Writes each record as a CSV row compatible with spreadsheets, [`read_csv`](crate::Environment::read_csv) and
    /// other programs.
    ///
    /// Each primitive in the record's serde representation is a field, so nested records are flattened.
    ///
    /// A field is quoted if it contains the delimiter, a quote, a line break, or leading or trailing whitespace. `None`
    /// is written as an empty field and read back as `None`.
    ///
    /// ```
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let temporary = tempfile::tempdir()?;
    /// # let folder = temporary.path().join("example");
    /// # let env = tidemill::Environment::from_args()?;
    /// use tidemill::{CsvOptions, CsvWriteOptions};
    ///
    /// let orders = vec![("rice, brown".to_owned(), 3), ("tea".to_owned(), 5)];
    /// let stream = env.from_collection(orders.clone()).set_parallelism(1);
    /// stream.write_as_csv_with(folder.join("orders.csv"), CsvWriteOptions::default());
    /// env.execute("write")?;
    /// assert_eq!(std::fs::read_to_string(folder.join("orders.csv"))?, "\"rice, brown\",3\ntea,5\n");
    ///
    /// let read = env.read_csv_with::<(String, i32)>(folder.join("orders.csv"), CsvOptions::default()).set_parallelism(1);
    /// let read = read.collect();
    /// assert_eq!(env.execute("read")?.collected(&read)?, orders);
    /// # Ok(())
    /// # }
    /// ```
    pub fn write_as_csv_with(self, path: impl AsRef<Path>, options: CsvWriteOptions) -> FileSink
    where
        P::Out: Serialize,
    {
        let CsvWriteOptions(style) = options;
        self.end_in_files("Sink: CSV file", path.as_ref().to_owned(), vec![format!("{style:?}")], CsvRows::new(style))
    }
}
