//! The fields of one record.

use wide::u8x16;

use super::quoting::QuotingRules;
use crate::format::BadLine;

/// The unquoted fields of a CSV record.
#[derive(Debug, Default, Clone)]
pub struct CsvFields {
    /// The fields, each followed by one byte.
    text: String,
    /// End offset of each field.
    ends: Vec<usize>,
    /// The ascending indices of the fields that had quotes.
    quoted: Vec<usize>,
}

impl CsvFields {
    /// Returns the number of fields.
    #[inline]
    #[must_use]
    pub fn len(&self) -> usize {
        self.ends.len()
    }

    /// Returns whether no record was cut. A record has at least one field.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    /// Returns a field, or `None` beyond the last.
    #[inline(always)]
    #[must_use]
    pub fn get(&self, index: usize) -> Option<&str> {
        let end = *self.ends.get(index)?;
        let begin = index.checked_sub(1).map_or(0, |before| self.ends[before] + 1);
        self.text.get(begin..end)
    }

    /// Returns the fields in order.
    pub fn fields(&self) -> impl Iterator<Item = &str> {
        (0..self.len()).filter_map(|index| self.get(index))
    }

    /// Returns whether a field had quotes. Databases tell a text from NULL by them.
    #[inline]
    #[must_use]
    pub fn is_quoted(&self, index: usize) -> bool {
        self.quoted.binary_search(&index).is_ok()
    }

    /// Adds or removes trailing empty fields to approach `count`.
    pub(super) fn fit(&mut self, count: usize) {
        while self.len() > count && self.get(self.len() - 1) == Some("") {
            self.ends.pop();
        }
        self.text.truncate(self.ends.last().map_or(0, |end| end + 1));
        while self.len() < count {
            self.end_field();
        }
    }

    fn end_field(&mut self) {
        self.ends.push(self.text.len());
        self.text.push(',');
    }

    /// Cuts a record into its fields.
    ///
    /// A field that begins with `"` extends to the next single `"`. Inside, `""` escapes `"`.
    ///
    /// # Errors
    /// A quote is not closed, or text follows it.
    pub fn cut(&mut self, record: &str, quoting: QuotingRules) -> Result<(), BadLine> {
        self.clear();
        if quoting.delimiter.is_ascii() && self.cut_unquoted(record, quoting.delimiter as u8) {
            return Ok(());
        }
        self.cut_quoted(record, quoting)
    }

    #[inline(never)]
    fn cut_quoted(&mut self, record: &str, quoting: QuotingRules) -> Result<(), BadLine> {
        self.clear();
        let mut rest = record;
        loop {
            if let Some(quoted) = rest.strip_prefix('"') {
                rest = self.unquote(quoted)?;
                self.quoted.push(self.len());
                self.end_field();
                if rest.is_empty() {
                    return Ok(());
                }
                let behind = rest.strip_prefix(quoting.delimiter);
                rest = behind.ok_or_else(|| bad(self.len(), "text follows the closing quote"))?;
            } else {
                let (field, behind) = match rest.split_once(quoting.delimiter) {
                    Some((field, behind)) => (field, Some(behind)),
                    None => (rest, None),
                };
                self.text.push_str(field);
                self.end_field();
                let Some(behind) = behind else { return Ok(()) };
                rest = behind;
            }
        }
    }

    /// Cuts a record in which quotes are text.
    pub fn cut_plain(&mut self, record: &str, delimiter: char) {
        self.clear();
        for field in record.split(delimiter) {
            self.text.push_str(field);
            self.end_field();
        }
    }

    fn clear(&mut self) {
        self.text.clear();
        self.ends.clear();
        self.quoted.clear();
    }

    /// Finds the delimiters in 16 bytes at a time. Returns false at a quote.
    fn cut_unquoted(&mut self, record: &str, delimiter: u8) -> bool {
        let delimiters = u8x16::splat(delimiter);
        // Takes a block whose first `known` bytes lie before `start`.
        let mut search = |block: [u8; 16], known: usize, start: usize| {
            let block = u8x16::from(block);
            let mut found = block.simd_eq(delimiters).to_bitmask() >> known;
            while found != 0 {
                self.ends.push(start + found.trailing_zeros() as usize);
                found &= found - 1;
            }
            block.simd_eq(u8x16::splat(b'"')).to_bitmask() == 0
        };
        let (blocks, rest) = record.as_bytes().as_chunks();
        for (index, block) in blocks.iter().enumerate() {
            if !search(*block, 0, 16 * index) {
                return false;
            }
        }
        let known = 16 - rest.len();
        let last = record.as_bytes().last_chunk().copied().unwrap_or_else(|| {
            let mut padded = [0; 16];
            padded[known..].copy_from_slice(rest);
            padded
        });
        if !search(last, known, 16 * blocks.len()) {
            return false;
        }
        self.text.push_str(record);
        self.end_field();
        true
    }

    /// Reads a field after its opening quote. Returns the text after the closing quote.
    fn unquote<'a>(&mut self, mut quoted: &'a str) -> Result<&'a str, BadLine> {
        loop {
            let Some((text, behind)) = quoted.split_once('"') else {
                return Err(bad(self.len() + 1, "the closing quote is missing"));
            };
            self.text.push_str(text);
            match behind.strip_prefix('"') {
                Some(behind) => {
                    self.text.push('"');
                    quoted = behind;
                }
                None => return Ok(behind),
            }
        }
    }
}

#[cold]
fn bad(number: usize, reason: &str) -> BadLine {
    BadLine::new(Some(number.to_string()), reason)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(record: &str) -> Result<String, String> {
        let mut row = CsvFields::default();
        let cut = row.cut(record, QuotingRules { delimiter: ',' });
        cut.map_err(|bad| format!("{}: {}", bad.field.unwrap_or_default(), bad.reason))?;
        Ok(row.fields().collect::<Vec<_>>().join("|"))
    }

    #[test]
    fn fields_are_cut_at_delimiters_outside_quotes() {
        assert_eq!(row("a,b").unwrap(), "a|b");
        assert_eq!(row(",").unwrap(), "|");
        assert_eq!(row("\"a,b\",c").unwrap(), "a,b|c");
        assert_eq!(row("\"a\nb\",c").unwrap(), "a\nb|c");
        assert_eq!(row("\"say \"\"hi\"\"\",\"\"").unwrap(), "say \"hi\"|");
        assert_eq!(row("a\"b,c").unwrap(), "a\"b|c");
        assert_eq!(row("").unwrap(), "");
        assert_eq!(row("1234567,,-¬,-,,,a longer one,,").unwrap(), "1234567||-¬|-|||a longer one||");
        for length in 0..200 {
            let record: String = (0..length).map(|at| if (at * at + length) % 7 < 2 { ',' } else { '-' }).collect();
            assert_eq!(row(&record).unwrap(), record.replace(',', "|"));
            assert_eq!(row(&format!("{record},\",\"")).unwrap(), record.replace(',', "|") + "|,");
        }
        assert_eq!(row("x,\"open").unwrap_err(), "2: the closing quote is missing");
        assert_eq!(row("\"a\"b,c").unwrap_err(), "1: text follows the closing quote");
    }

    #[test]
    fn row_is_padded_or_trimmed_of_empty_fields_to_the_column_count() {
        let mut row = CsvFields::default();
        row.cut("a,,b,,", QuotingRules { delimiter: ',' }).unwrap();
        row.fit(2);
        assert_eq!(row.fields().collect::<Vec<_>>(), ["a", "", "b"]);
        row.fit(4);
        assert_eq!(row.fields().collect::<Vec<_>>(), ["a", "", "b", ""]);
    }
}
