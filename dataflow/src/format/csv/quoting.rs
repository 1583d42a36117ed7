//! Finds record boundaries when quoted fields may contain line breaks.

use memchr::{memchr, memchr2};

/// Rules for quoting and separating fields.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QuotingRules {
    /// Field separator.
    pub delimiter: char,
}

/// Extent of the first record in a text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RecordExtent {
    /// The first line only, because a quoted field is not properly closed.
    Line,
    /// Ends at this offset, followed by a line break or the end of input.
    Record(usize),
    /// More text is needed to know.
    Open,
}

impl QuotingRules {
    /// Finds the end of the first record. `is_all` means that no input follows `text`.
    #[must_use]
    pub fn extent(&self, text: &[u8], is_all: bool) -> RecordExtent {
        let mut delimiter = [0; 4];
        let delimiter = self.delimiter.encode_utf8(&mut delimiter).as_bytes();
        let mut at = 0;
        loop {
            let is_quoted = text.get(at) == Some(&b'"');
            if is_quoted {
                let Some(behind) = behind_quotes(text, at + 1) else {
                    return if is_all { RecordExtent::Line } else { RecordExtent::Open };
                };
                at = behind;
            } else {
                // Quotes within a field that does not begin with one are text.
                match memchr2(delimiter[0], b'\n', &text[at..]) {
                    Some(offset) => at += offset,
                    None if is_all => return RecordExtent::Record(text.len()),
                    None => return RecordExtent::Open,
                }
            }
            let rest = &text[at..];
            if rest.starts_with(delimiter) {
                at += delimiter.len();
            } else if rest.starts_with(b"\n") || (is_all && matches!(rest, b"" | b"\r")) {
                return RecordExtent::Record(at);
            } else if rest.starts_with(b"\r\n") {
                return RecordExtent::Record(at + 1);
            } else if !is_all && (delimiter.starts_with(rest) || rest == b"\r") {
                return RecordExtent::Open;
            } else if is_quoted {
                return RecordExtent::Line;
            } else {
                // Another character shares its first byte with the multi-byte delimiter.
                at += 1;
            }
        }
    }
}

/// Returns the offset after the closing quote, or `None` if it is missing.
fn behind_quotes(text: &[u8], mut at: usize) -> Option<usize> {
    loop {
        at += memchr(b'"', &text[at..])? + 1;
        if text.get(at) != Some(&b'"') {
            return Some(at);
        }
        at += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_ends_at_a_line_end_outside_of_quotes() {
        let cases = [
            ("a,b\nc", RecordExtent::Record(3)),
            ("\"a\nb\",c\nd", RecordExtent::Record(7)),
            ("\"a\r\nb\"\r\nd", RecordExtent::Record(7)),
            ("x,\"say \"\"\n\"\"\"\nd", RecordExtent::Record(13)),
            ("5\" pipe,\"a\"\nd", RecordExtent::Record(11)),
            ("\"a\nb\"", RecordExtent::Record(5)),
            // An improperly closed field invalidates only the first line.
            ("\"a,1\n\"b\",2\n", RecordExtent::Line),
            ("\"a,1\nb,2\n", RecordExtent::Line),
        ];
        for (text, extent) in cases {
            assert_eq!(QuotingRules { delimiter: ',' }.extent(text.as_bytes(), true), extent, "{text:?}");
        }
    }

    #[test]
    fn truncated_text_never_yields_a_wrong_record_end() {
        let text = "a\u{a6}\"b\n\u{a5}\"\"\"\u{a6}c\r\nd".as_bytes();
        let quoting = QuotingRules { delimiter: '\u{a6}' };
        let whole = quoting.extent(text, true);
        for length in 0..text.len() {
            let extent = quoting.extent(&text[..length], false);
            assert!(extent == whole || extent == RecordExtent::Open, "{length}: {extent:?}");
        }
        assert_eq!(whole, RecordExtent::Record(text.len() - 2));
    }
}
