//! Writes CSV for spreadsheets and `read_csv`, quoting fields where needed.

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::columns::HeaderColumns;
use crate::codec;
use crate::format::Format;
use crate::format::flatten::{Error, FlatteningSerializer, Row};

/// Quoted because some readers strip it from the start of a line.
const BYTE_ORDER_MARK: char = '\u{feff}';

/// Readers treat a first line with this prefix as a delimiter declaration.
const DELIMITER_LINE: &str = "sep=";

/// Characters that start a spreadsheet formula, or are skipped before one.
const FORMULA: [char; 6] = ['=', '+', '-', '@', '\t', '\r'];

/// CSV output options.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CsvStyle {
    /// The field separator.
    pub delimiter: char,
    /// Whether each file starts with a header row.
    pub header: bool,
    /// Whether to prefix `'` to text that a spreadsheet would evaluate as a formula.
    pub formulas_as_text: bool,
}

/// A CSV format with quoting and optional headers, reusable for consecutive files.
#[derive(Debug, Clone)]
pub struct CsvRows {
    style: CsvStyle,
    /// The header's columns. `None` without a header, or before it is built.
    columns: Option<HeaderColumns>,
}

impl CsvRows {
    /// Creates the format.
    #[must_use]
    pub fn new(style: CsvStyle) -> Self {
        Self { style, columns: None }
    }
}

impl<T: Serialize + DeserializeOwned> Format<T> for CsvRows {
    fn has_heading(&self) -> bool {
        self.style.header
    }

    fn heading(&mut self, first: Option<&T>) -> Result<Vec<u8>, String> {
        let delimiter = self.style.delimiter;
        if matches!(delimiter, '"' | '\r' | '\n') {
            return Err(format!("{delimiter:?} cannot be a CSV delimiter; choose another"));
        }
        let mut text = Vec::new();
        if !self.style.header {
            return Ok(text);
        }
        // For an empty file, derive the columns from an example record.
        let columns = match first {
            Some(first) => HeaderColumns::of(first),
            None => {
                codec::example::<T>().map_or_else(|| Ok(HeaderColumns::default()), |record| HeaderColumns::of(&record))
            }
        };
        let columns = columns.map_err(|Error(message)| message)?;
        if !columns.names.is_empty() {
            let mut row = QuotedFieldWriter { text: &mut text, style: self.style, columns: None, is_first: true };
            columns.names.iter().for_each(|name| row.field(name, true));
            end(&mut text, 0);
        }
        self.columns = Some(columns);
        Ok(text)
    }

    fn write(&mut self, record: &T, text: &mut Vec<u8>) -> Result<(), String> {
        let start = text.len();
        let columns = self.columns.as_mut();
        let mut fields = FlatteningSerializer(QuotedFieldWriter { text, style: self.style, columns, is_first: true });
        fields.0.begin();
        record.serialize(&mut fields).and_then(|()| fields.0.check_end()).map_err(|Error(message)| message)?;
        end(text, start);
        Ok(())
    }
}

/// Ends the row that began at `start`. An empty row is quoted, because readers skip empty lines.
fn end(text: &mut Vec<u8>, start: usize) {
    if text.len() == start {
        text.extend_from_slice(b"\"\"");
    }
    text.push(b'\n');
}

/// Writes the fields of one record.
struct QuotedFieldWriter<'a> {
    text: &'a mut Vec<u8>,
    style: CsvStyle,
    columns: Option<&'a mut HeaderColumns>,
    is_first: bool,
}

impl QuotedFieldWriter<'_> {
    fn begin(&mut self) {
        if let Some(columns) = &mut self.columns {
            columns.begin_record();
        }
    }

    fn check_end(&self) -> Result<(), Error> {
        self.columns.as_ref().map_or(Ok(()), |columns| columns.check_end())
    }

    fn field(&mut self, field: &str, is_text: bool) {
        let CsvStyle { delimiter, formulas_as_text, .. } = self.style;
        if !self.is_first {
            self.text.extend_from_slice(delimiter.encode_utf8(&mut [0; 4]).as_bytes());
        }
        self.is_first = false;
        let mark = if formulas_as_text && is_text && field.starts_with(FORMULA) { "'" } else { "" };
        let at_edge = |character: char| character.is_whitespace() || character == BYTE_ORDER_MARK;
        let needs_quotes = field.contains([delimiter, '"', '\r', '\n'])
            || field.starts_with(at_edge)
            || field.ends_with(at_edge)
            || field.starts_with(DELIMITER_LINE);
        if !needs_quotes {
            self.text.extend_from_slice(mark.as_bytes());
            self.text.extend_from_slice(field.as_bytes());
            return;
        }
        self.text.push(b'"');
        self.text.extend_from_slice(mark.as_bytes());
        for (index, piece) in field.split('"').enumerate() {
            if index > 0 {
                self.text.extend_from_slice(b"\"\"");
            }
            self.text.extend_from_slice(piece.as_bytes());
        }
        self.text.push(b'"');
    }

    fn checked_field(&mut self, field: &[u8], is_text: bool) -> Result<(), Error> {
        if let Some(columns) = &mut self.columns {
            columns.check_field()?;
        }
        let field = std::str::from_utf8(field).map_err(|error| Error(format!("a field is not UTF-8: {error}")))?;
        self.field(field, is_text);
        Ok(())
    }
}

impl Row for QuotedFieldWriter<'_> {
    fn text(&mut self, text: &[u8]) -> Result<(), Error> {
        self.checked_field(text, true)
    }

    fn value(&mut self, value: &[u8]) -> Result<(), Error> {
        self.checked_field(value, false)
    }

    fn open(&mut self) {
        if let Some(columns) = &mut self.columns {
            columns.open();
        }
    }

    fn part(&mut self, name: Option<&str>) {
        if let Some(columns) = &mut self.columns {
            columns.part(name);
        }
    }

    fn close(&mut self) {
        if let Some(columns) = &mut self.columns {
            columns.close();
        }
    }

    fn names_keys(&self) -> bool {
        self.columns.is_some()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde::Deserialize;

    use super::*;

    const PLAIN: CsvStyle = CsvStyle { delimiter: ',', header: false, formulas_as_text: false };
    const HEADER: CsvStyle = CsvStyle { header: true, ..PLAIN };

    /// Formats the records as a whole file.
    fn file<T: Serialize + DeserializeOwned>(style: CsvStyle, records: &[T]) -> Result<String, String> {
        let mut rows = CsvRows::new(style);
        let mut text = rows.heading(records.first())?;
        records.iter().try_for_each(|record| rows.write(record, &mut text))?;
        Ok(String::from_utf8(text).unwrap())
    }

    #[derive(Serialize, Deserialize)]
    struct Trip {
        city: Option<Place>,
        #[serde(rename = "price, EUR")]
        price: f64,
        tags: (u8, char),
    }

    #[derive(Serialize, Deserialize)]
    struct Place {
        name: String,
        zip: u32,
    }

    fn trip(name: &str) -> Trip {
        Trip { city: Some(Place { name: name.to_owned(), zip: 7 }), price: 1.5, tags: (1, ' ') }
    }

    #[test]
    fn fields_with_special_characters_are_quoted() {
        let row = |fields: &[&str]| file(PLAIN, &[fields.iter().map(|field| field.to_string()).collect::<Vec<_>>()]);
        assert_eq!(row(&["a", "b c", "", "d'e"]).unwrap(), "a,b c,,d'e\n");
        assert_eq!(row(&["a,b", "say \"hi\"", "\""]).unwrap(), "\"a,b\",\"say \"\"hi\"\"\",\"\"\"\"\n");
        assert_eq!(row(&["a\nb", "c\rd", " e", "f\t"]).unwrap(), "\"a\nb\",\"c\rd\",\" e\",\"f\t\"\n");
        assert_eq!(row(&["sep=;"]).unwrap(), "\"sep=;\"\n");
        assert_eq!(row(&["\u{feff}a"]).unwrap(), "\"\u{feff}a\"\n");
        assert_eq!(row(&[""]).unwrap(), "\"\"\n", "readers leave out empty lines");
        assert_eq!(file(PLAIN, &[None::<u8>, Some(3)]).unwrap(), "\"\"\n3\n");
        let semicolons = CsvStyle { delimiter: ';', ..PLAIN };
        assert_eq!(file(semicolons, &[("a,b".to_owned(), "c;d".to_owned())]).unwrap(), "a,b;\"c;d\"\n");
        let error = file(CsvStyle { delimiter: '"', ..PLAIN }, &[1u8]).unwrap_err();
        assert!(error.contains("cannot be a CSV delimiter"), "{error}");
    }

    #[test]
    fn spreadsheet_formulas_are_escaped_on_request() {
        let style = CsvStyle { formulas_as_text: true, ..PLAIN };
        let texts = ["=1+1", "+1", "-1", "@SUM(A1)", "\t=1", "\r=1", "a=1", "=\"a\""].map(str::to_owned);
        let expected = "'=1+1,'+1,'-1,'@SUM(A1),\"'\t=1\",\"'\r=1\",a=1,\"'=\"\"a\"\"\"\n";
        assert_eq!(file(style, &[texts]).unwrap(), expected);
        assert_eq!(file(style, &[(-1, -1.5, 'x')]).unwrap(), "-1,-1.5,x\n", "numbers stay numbers");
    }

    #[test]
    fn header_names_nested_fields_by_path() {
        let header = "city.name,city.zip,\"price, EUR\",tags.1,tags.2\n";
        assert_eq!(file(HEADER, &[trip("Ulm")]).unwrap(), format!("{header}Ulm,7,1.5,1,\" \"\n"));
        assert_eq!(file::<Trip>(HEADER, &[]).unwrap(), header, "a file without records has it, too");
        assert_eq!(file(HEADER, &[("a".to_owned(), 1)]).unwrap(), "1,2\na,1\n");
        assert_eq!(file(HEADER, &[7]).unwrap(), "value\n7\n");
        assert_eq!(file(HEADER, &[BTreeMap::from([("x".to_owned(), 1), ("y".to_owned(), 2)])]).unwrap(), "x,y\n1,2\n");
    }

    #[test]
    fn records_that_do_not_fit_the_header_are_refused() {
        let nowhere = Trip { city: None, ..trip("") };
        let error = file(HEADER, &[trip("Ulm"), nowhere]).unwrap_err();
        assert!(error.contains("has \"city\" where the header has \"city.name\""), "{error}");
        let error = file(HEADER, &[vec![1, 2], vec![1]]).unwrap_err();
        assert!(error.contains("ends where the header has \"2\""), "{error}");
        let error = file(HEADER, &[vec![1], vec![1, 2]]).unwrap_err();
        assert!(error.contains("has \"2\" where the header ends"), "{error}");
        assert_eq!(file(PLAIN, &[vec![1, 2], vec![1]]).unwrap(), "1,2\n1\n");
    }
}
