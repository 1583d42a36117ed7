//! Writes records as delimited text. Each primitive value becomes a field, in serialization order.
//!
//! Like Flink's `writeAsCsv`, [`CsvFormat`] neither quotes nor escapes. [`CsvRows`] does both.

mod columns;
mod rows;

use serde::Serialize;

use crate::format::Format;
use crate::format::flatten::{Error, FlatteningSerializer, Row};

pub use self::rows::{CsvRows, CsvStyle};

/// Unquoted text with configurable delimiters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CsvFormat {
    /// Text after each record.
    pub row_delimiter: String,
    /// Text between fields.
    pub field_delimiter: String,
}

impl<T: Serialize> Format<T> for CsvFormat {
    #[inline]
    fn write(&mut self, record: &T, text: &mut Vec<u8>) -> Result<(), String> {
        let mut fields = FlatteningSerializer(UnquotedFieldWriter {
            text,
            delimiter: self.field_delimiter.as_bytes(),
            is_first: true,
        });
        record.serialize(&mut fields).map_err(|Error(message)| message)?;
        text.extend_from_slice(self.row_delimiter.as_bytes());
        Ok(())
    }
}

/// Writes one record's fields without quoting.
struct UnquotedFieldWriter<'a> {
    text: &'a mut Vec<u8>,
    delimiter: &'a [u8],
    is_first: bool,
}

impl Row for UnquotedFieldWriter<'_> {
    #[inline]
    fn text(&mut self, text: &[u8]) -> Result<(), Error> {
        if !self.is_first {
            self.text.extend_from_slice(self.delimiter);
        }
        self.is_first = false;
        self.text.extend_from_slice(text);
        Ok(())
    }

    #[inline]
    fn value(&mut self, value: &[u8]) -> Result<(), Error> {
        self.text(value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    fn csv<T: Serialize>(record: T) -> String {
        let mut format = CsvFormat { row_delimiter: "\n".into(), field_delimiter: ",".into() };
        let mut text = Vec::new();
        format.write(&record, &mut text).unwrap();
        String::from_utf8(text).unwrap()
    }

    #[derive(Serialize)]
    struct Reading {
        place: String,
        value: Option<f64>,
        kind: Kind,
    }

    #[derive(Serialize)]
    enum Kind {
        Hot,
        Cold { below: i8 },
    }

    #[test]
    fn each_primitive_is_written_as_one_csv_field() {
        assert_eq!(csv(("word", 17u64)), "word,17\n");
        assert_eq!(csv((0u8, i64::MIN, u64::MAX, i128::MIN)), format!("0,{},{},{}\n", i64::MIN, u64::MAX, i128::MIN));
        assert_eq!(csv((true, 'x', 1.5f32, ())), "true,x,1.5,\n");
        assert_eq!(csv(((1u8, 2u8), [3u8, 4])), "1,2,3,4\n");
        assert_eq!(csv(BTreeMap::from([("a", 1)])), "a,1\n");
        assert_eq!(csv(Reading { place: "x".into(), value: None, kind: Kind::Hot }), "x,,Hot\n");
        assert_eq!(
            csv(Reading { place: "y".into(), value: Some(2.0), kind: Kind::Cold { below: -3 } }),
            "y,2,Cold,-3\n"
        );
    }
}
