//! The fields of one record.

use super::quoting::Quoting;
use crate::format::BadLine;

/// The concatenated fields of a record.
#[derive(Debug, Default)]
pub(super) struct Row {
    text: String,
    /// End offset of each field.
    ends: Vec<usize>,
}

impl Row {
    pub(super) fn len(&self) -> usize {
        self.ends.len()
    }

    #[inline]
    pub(super) fn get(&self, index: usize) -> Option<&str> {
        let end = *self.ends.get(index)?;
        let begin = index.checked_sub(1).map_or(0, |before| self.ends[before]);
        self.text.get(begin..end)
    }

    pub(super) fn fields(&self) -> impl Iterator<Item = &str> {
        (0..self.len()).filter_map(|index| self.get(index))
    }

    /// Adds or removes trailing empty fields to approach `count`.
    pub(super) fn fit(&mut self, count: usize) {
        while self.len() > count && self.get(self.len() - 1) == Some("") {
            self.ends.pop();
        }
        if self.len() < count {
            self.ends.resize(count, self.text.len());
        }
    }

    /// Cuts a record into its fields.
    ///
    /// A field that begins with `"` extends to the next single `"`. Inside, `""` escapes `"`.
    pub(super) fn cut(&mut self, record: &str, quoting: Quoting) -> Result<(), BadLine> {
        self.text.clear();
        self.ends.clear();
        let mut rest = record;
        loop {
            if let Some(quoted) = rest.strip_prefix('"') {
                rest = self.unquote(quoted)?;
                self.ends.push(self.text.len());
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
                self.ends.push(self.text.len());
                let Some(behind) = behind else { return Ok(()) };
                rest = behind;
            }
        }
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
        let mut row = Row::default();
        let cut = row.cut(record, Quoting { delimiter: ',' });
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
        assert_eq!(row("x,\"open").unwrap_err(), "2: the closing quote is missing");
        assert_eq!(row("\"a\"b,c").unwrap_err(), "1: text follows the closing quote");
    }

    #[test]
    fn empty_fields_at_the_end_are_added_and_taken_away_and_others_are_kept() {
        let mut row = Row::default();
        row.cut("a,,b,,", Quoting { delimiter: ',' }).unwrap();
        row.fit(2);
        assert_eq!(row.fields().collect::<Vec<_>>(), ["a", "", "b"]);
        row.fit(4);
        assert_eq!(row.fields().collect::<Vec<_>>(), ["a", "", "b", ""]);
    }
}
