//! Detects a file's compression or encoding from its first bytes.

use std::io;

use super::packed::Compression;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TextFileEncoding {
    /// No known signature; treated as UTF-8 by default.
    Plain,
    /// UTF-16 with a byte order mark.
    Utf16,
    Packed(Compression),
}

/// Signatures of the supported forms.
const FORMS: [(&[u8], TextFileEncoding); 7] = [
    (b"\xff\xfe", TextFileEncoding::Utf16),
    (b"\xfe\xff", TextFileEncoding::Utf16),
    (b"\x1f\x8b", TextFileEncoding::Packed(Compression::Gzip)),
    (b"\x28\xb5\x2f\xfd", TextFileEncoding::Packed(Compression::Zstd)),
    (b"\xfd7zXZ\0", TextFileEncoding::Packed(Compression::Xz)),
    // Plain text may start with "BZh", so `is_bzip2` also checks the block or end marker after the block size.
    (b"BZh", TextFileEncoding::Packed(Compression::Bzip2)),
    (b"\x50\x2a\x4d\x18", TextFileEncoding::Packed(Compression::Zstd)),
];

/// Signatures of unsupported binary formats, with advice for the user.
const REFUSED: [(&[u8], &str); 8] = [
    (b"PK\x03\x04", "a zip archive or a spreadsheet: unpack it, or save it as CSV"),
    (b"\xd0\xcf\x11\xe0\xa1\xb1\x1a\xe1", "a document of an old office program: save it as CSV or text"),
    (b"7z\xbc\xaf\x27\x1c", "a 7-Zip archive: unpack it"),
    (b"Rar!\x1a\x07", "a RAR archive: unpack it"),
    (b"\x04\x22\x4d\x18", "compressed with lz4: unpack it, or compress it with zstd"),
    (b"\x1f\x9d", "compressed with compress: unpack it, or compress it with gzip"),
    (b"PAR1\x15", "a Parquet file: read it with the crate tidemill-files"),
    (b"SQLite format 3\0", "an SQLite database: export its tables as CSV"),
];

/// Offset and signature of a tar archive.
const TAR: (usize, &[u8]) = (257, b"ustar");

impl TextFileEncoding {
    /// Detects the form from a file's first bytes.
    pub(super) fn of(head: &[u8]) -> io::Result<Self> {
        let refusal = REFUSED.iter().find(|(mark, _)| head.starts_with(mark)).map(|(_, what)| *what);
        let is_tar = head.get(TAR.0..).is_some_and(|mark| mark.starts_with(TAR.1)) && head.contains(&0);
        if let Some(what) = refusal.or_else(|| is_tar.then_some("a tar archive: unpack it")) {
            return Err(io::Error::new(io::ErrorKind::InvalidData, format!("the file is not text, but {what}")));
        }
        let found = FORMS.iter().find(|(mark, _)| head.starts_with(mark)).map(|(_, form)| *form);
        Ok(match found {
            Some(TextFileEncoding::Packed(Compression::Bzip2)) if !is_bzip2(head) => Self::Plain,
            Some(form) => form,
            None => Self::Plain,
        })
    }
}

fn is_bzip2(head: &[u8]) -> bool {
    let marks: [&[u8]; 2] = [b"\x31\x41\x59\x26\x53\x59", b"\x17\x72\x45\x38\x50\x90"];
    head.get(4..).is_some_and(|behind| marks.iter().any(|mark| behind.starts_with(mark)))
}

/// Returns whether `head` is an incomplete signature, so that detection needs more bytes.
pub(super) fn begins_form(head: &[u8]) -> bool {
    let marks = FORMS.iter().map(|(mark, _)| *mark).chain(REFUSED.iter().map(|(mark, _)| *mark));
    let is_open = marks.into_iter().any(|mark| head.len() < mark.len() && mark.starts_with(head));
    is_open || (head.starts_with(b"BZh") && head.len() < 10)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_text_is_not_mistaken_for_a_binary_format() {
        for text in ["", "B", "BZh", "BZh9 is no mark", "PK", "a\tb", "SQLite is a database", "PAR1", "\u{feff}text"] {
            assert_eq!(TextFileEncoding::of(text.as_bytes()).unwrap(), TextFileEncoding::Plain, "{text}");
        }
        assert_eq!(TextFileEncoding::of(b"BZh91AY&SY").unwrap(), TextFileEncoding::Packed(Compression::Bzip2));
    }

    #[test]
    fn binary_formats_are_identified_in_the_error() {
        let mut tar = vec![0; 600];
        tar[257..262].copy_from_slice(b"ustar");
        assert!(TextFileEncoding::of(&tar).unwrap_err().to_string().contains("tar archive"));
        assert!(TextFileEncoding::of(b"PK\x03\x04\0\0").unwrap_err().to_string().contains("save it as CSV"));
    }

    #[test]
    fn format_detection_reads_only_the_needed_bytes() {
        assert!(!begins_form(b"a"));
        assert!(!begins_form(b"\n"));
        assert!(begins_form(b"BZh9"));
        assert!(!begins_form(b"BZh91AY&SY"));
        assert!(begins_form(b"\x1f"));
        assert!(!begins_form(b"\x1f\x8b"));
    }
}
