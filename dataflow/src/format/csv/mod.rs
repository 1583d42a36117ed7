//! RFC 4180 CSV, with tolerance for spreadsheet exports and manually edited files.

mod fields;
mod header;
mod quoting;
mod row;
mod values;
mod write;

use std::marker::PhantomData;

use serde::de::DeserializeOwned;

use self::fields::{Error, FieldDeserializer};
pub use self::quoting::{QuotingRules, RecordExtent};

pub use self::row::CsvFields;
pub use self::values::ValueFormat;
pub use self::write::{CsvRows, CsvStyle};
use super::shape::{TypeShape, shape};
use super::{BadLine, LeadingLineKind, LineDecoder, LineFormat, text};

/// Prefix of the line that declares the delimiter to spreadsheets.
const DELIMITER_LINE: &str = "sep=";

/// Records of delimited fields.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CsvLines {
    /// Field separator.
    pub delimiter: char,
    /// Whether the first record of each file names the fields.
    pub header: bool,
    /// Whether fields in quotes may hold line ends.
    pub multiline: bool,
    /// Number of lines to skip before the header or first record.
    pub title_rows: u32,
    /// Prefix of comment lines. `None`: no comments.
    pub comment: Option<char>,
    /// How values are written.
    pub values: ValueFormat,
}

impl Default for CsvLines {
    /// Commas, and no header.
    fn default() -> Self {
        Self {
            delimiter: ',',
            header: false,
            multiline: true,
            title_rows: 0,
            comment: None,
            values: ValueFormat::default(),
        }
    }
}

impl CsvLines {
    /// Validates the options.
    pub fn check(&self) -> Result<(), String> {
        if matches!(self.delimiter, '"' | '\n' | '\r') {
            return Err(format!("{:?} cannot be a delimiter", self.delimiter));
        }
        self.values.date_format.as_deref().map_or(Ok(()), values::check_date_format)
    }

    fn quoting_rule(&self) -> QuotingRules {
        QuotingRules { delimiter: self.delimiter }
    }
}

impl<T: DeserializeOwned + 'static> LineFormat<T> for CsvLines {
    type Decoder = CsvDecoder<T>;

    fn quoting(&self) -> Option<QuotingRules> {
        self.multiline.then(|| self.quoting_rule())
    }

    fn learns(&self) -> bool {
        true
    }

    fn decoder(&self) -> CsvDecoder<T> {
        CsvDecoder {
            format: self.clone(),
            title_rows: self.title_rows,
            names: None,
            columns: 0,
            shape: shape::<T>(),
            row: CsvFields::default(),
            records: PhantomData,
        }
    }
}

/// Decodes the records of one file.
pub struct CsvDecoder<T> {
    format: CsvLines,
    /// Number of lines still to skip.
    title_rows: u32,
    /// Column names, once a header has been read.
    names: Option<Vec<String>>,
    /// Fields per record, or 0 for any number.
    columns: usize,
    shape: TypeShape,
    row: CsvFields,
    records: PhantomData<fn() -> T>,
}

impl<T: DeserializeOwned> CsvDecoder<T> {
    fn is_comment(&self, line: &str) -> bool {
        self.format.comment.is_some_and(|comment| line.starts_with(comment))
    }

    /// Splits a record. Returns `false` for comments and blank lines, which editors often append.
    #[inline]
    fn cut(&mut self, record: &str) -> Result<bool, BadLine> {
        if record.is_empty() || self.is_comment(record) {
            return Ok(false);
        }
        self.row.cut(record, self.format.quoting_rule())?;
        Ok(self.row.len() > 1 || self.columns == 1 || !record.trim().is_empty())
    }

    #[inline]
    fn value(&self) -> Result<T, Error> {
        T::deserialize(&mut FieldDeserializer::new(&self.row, self.names.as_deref(), &self.format.values))
    }

    /// Returns a field's quoted name or one-based number.
    fn name(&self, index: usize) -> String {
        let name = self.names.as_ref().and_then(|names| names.get(index));
        name.map_or_else(|| (index + 1).to_string(), |name| format!("{name:?}"))
    }

    #[cold]
    fn bad(&self, error: Error, fields: usize) -> BadLine {
        let field = error.field.map(|index| self.name(index));
        let mut reason = error.reason;
        if let Some(names) = self.names.as_ref().filter(|_| reason.starts_with("missing field")) {
            reason = format!("{reason}; the header has {}", header::shown(names));
        }
        if self.columns > fields && error.field.is_none_or(|index| index >= fields) {
            reason = format!("{fields} fields where the first line has {}: {reason}", self.columns);
        }
        BadLine::new(field, reason)
    }

    fn learn_names(&mut self) -> Result<(), BadLine> {
        self.row.fit(1);
        let names = header::names(&self.row, self.shape).map_err(|reason| BadLine::new(None, reason))?;
        self.columns = names.len();
        self.names = Some(names);
        Ok(())
    }
}

impl<T: DeserializeOwned> LineDecoder<T> for CsvDecoder<T> {
    fn learn(&mut self, line: Result<&[u8], BadLine>) -> Result<LeadingLineKind, BadLine> {
        if self.title_rows > 0 {
            self.title_rows -= 1;
            return Ok(LeadingLineKind::Nothing);
        }
        let line = match line.and_then(text) {
            Ok(line) => line,
            Err(bad) if self.format.header => return Err(bad),
            Err(_) => return Ok(LeadingLineKind::Record),
        };
        if let Some(delimiter) = line.strip_prefix(DELIMITER_LINE).and_then(|rest| rest.trim_end().parse::<char>().ok())
        {
            if delimiter == self.format.delimiter {
                return Ok(LeadingLineKind::Nothing);
            }
            let reason = format!("the file declares the delimiter {delimiter:?}; call delimiter({delimiter:?})");
            return Err(BadLine::new(None, reason));
        }
        match self.cut(line) {
            Ok(false) => return Ok(LeadingLineKind::Nothing),
            Ok(true) => {}
            Err(bad) if self.format.header => return Err(bad),
            // `decode` reports this line later. It must not determine the column count.
            Err(_) => return Ok(LeadingLineKind::Record),
        }
        if self.format.header {
            self.learn_names()?;
            return Ok(LeadingLineKind::Header);
        }
        // A list takes as many fields as there are.
        if self.shape != TypeShape::List && self.value().is_ok() {
            self.columns = self.row.len();
        }
        Ok(LeadingLineKind::Record)
    }

    #[inline]
    fn decode(&mut self, line: &[u8]) -> Result<Option<T>, BadLine> {
        if !self.cut(text(line)?)? {
            return Ok(None);
        }
        let fields = self.row.len();
        if self.columns > 0 && fields != self.columns {
            self.row.fit(self.columns);
            if self.row.len() > self.columns {
                return Err(BadLine::new(None, format!("{fields} fields where the first line has {}", self.columns)));
            }
        }
        self.value().map(Some).map_err(|error| self.bad(error, fields))
    }
}

#[cfg(test)]
mod tests;
