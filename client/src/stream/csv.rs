//! `write_as_csv` and `write_as_csv_with`: records as delimited text files.

use std::path::Path;

use serde::Serialize;
use tidemill_dataflow::pipe::Pipe;
use tidemill_dataflow::runtime::sink::{CsvFormat, CsvRows, CsvStyle};

use super::{DataStream, FileSink};

/// How `write_as_csv_with` writes CSV files: with commas and without a header, unless it is told otherwise.
///
/// ```
/// let options = tidemill::CsvWriteOptions::default().header(true).delimiter(';');
/// # let _ = options;
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CsvWriteOptions(CsvStyle);

impl Default for CsvWriteOptions {
    /// Commas, and no header.
    fn default() -> Self {
        Self(CsvStyle { delimiter: ',', header: false, formulas_as_text: false })
    }
}

impl CsvWriteOptions {
    /// Whether each file begins with the names of the fields.
    ///
    /// A field within a field has both names: `city.name`. What has no name goes by its number, from 1. All records must have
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

    /// What stands between two fields; no quote and no line end.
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

    /// Whether text that begins with `=`, `+`, `-`, `@`, a tab or a carriage return gets a `'` before it.
    ///
    /// Spreadsheets run such text as a formula when they open the file. Ask for it when people open files with text from
    /// people whom you do not know; programs that read the file see the `'`. Numbers stay as they are.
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
    /// Writes each record's fields, with `field_delimiter` between them and `row_delimiter` behind each record.
    ///
    /// A field is a primitive of the record's serde form; nested records are flattened, `None` is empty. As in
    /// Flink's `writeAsCsv` nothing is quoted: choose delimiters that do not occur in the fields, or take
    /// [`write_as_csv_with`](Self::write_as_csv_with).
    ///
    /// ```
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let folder = std::env::temp_dir().join(format!("tidemill-doc-csv-{}", std::process::id()));
    /// # let env = tidemill::Environment::from_args()?;
    /// let pairs = env.from_collection(vec![("a".to_owned(), 1), ("b".to_owned(), 2)]).set_parallelism(1);
    /// pairs.write_as_csv(folder.join("pairs"), "\n", ",");
    /// env.execute("pairs")?;
    /// assert_eq!(std::fs::read_to_string(folder.join("pairs"))?, "a,1\nb,2\n");
    /// # std::fs::remove_dir_all(folder)?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn write_as_csv(self, path: impl AsRef<Path>, row_delimiter: &str, field_delimiter: &str) -> FileSink
    where
        P::Out: Serialize,
    {
        let row_delimiter = row_delimiter.to_owned();
        let field_delimiter = field_delimiter.to_owned();
        let parameters = vec![format!("delimiters {row_delimiter:?} {field_delimiter:?}")];
        let format = CsvFormat { row_delimiter, field_delimiter };
        self.end_in_files("Sink: CSV file", path.as_ref().to_owned(), parameters, format)
    }

    /// Writes each record as a row that spreadsheets, [`read_csv`](crate::Environment::read_csv) and other programs read.
    ///
    /// A field is quoted where it needs it: when it has the delimiter, a quote or a line break, or a blank at an end. `None`
    /// is empty, and read back as `None`.
    ///
    /// ```
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let folder = std::env::temp_dir().join(format!("tidemill-doc-csv-with-{}", std::process::id()));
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
    /// # std::fs::remove_dir_all(folder)?;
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
