//! Text files with one message per line, plain or compressed.

use std::io::{BufRead, BufReader, Read, Write};

use flate2::bufread::MultiGzDecoder;
use flate2::write::GzEncoder;
use tidemill::{Decode, Encode, UserError};

use super::{ReadFormat, Records, WriteFormat};
use crate::location::InputFile;

const LINE_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// One record per line, in a format such as `tidemill::Json`. The endings `.gz` and `.zst` mean compression.
#[derive(Debug, Clone)]
#[must_use]
pub struct Lines<F> {
    format: F,
    extension: String,
}

impl<F> Lines<F> {
    /// Creates the format. Empty lines are not read.
    pub fn new(format: F) -> Self {
        Self { format, extension: "txt".to_owned() }
    }

    /// Sets the ending of written files, such as `jsonl.gz`. The default is `txt`.
    pub fn extension(self, extension: &str) -> Self {
        Self { extension: extension.trim_start_matches('.').to_owned(), ..self }
    }
}

impl<T: 'static, F: Decode<T>> ReadFormat<T> for Lines<F> {
    fn read(&self, file: &InputFile, _part: usize) -> Result<Records<T>, UserError> {
        let mut text: Box<dyn BufRead> = match file.path.extension() {
            Some("gz") => Box::new(BufReader::new(MultiGzDecoder::new(file.reader(0)))),
            Some("zst") => Box::new(BufReader::new(zstd::Decoder::with_buffer(file.reader(0))?)),
            _ => Box::new(file.reader(0)),
        };
        let (mut format, mut line, mut number) = (self.format.clone(), Vec::new(), 0_u64);
        let mut next = move || -> Result<Option<T>, UserError> {
            loop {
                line.clear();
                number += 1;
                match text.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut line)? as u64 {
                    0 => return Ok(None),
                    LINE_BYTES_MAX => return Err(format!("line {number} exceeds 64 MiB").into()),
                    _ => {}
                }
                let bytes = line.strip_suffix(b"\r\n").or(line.strip_suffix(b"\n")).unwrap_or(&line);
                if !bytes.is_empty()
                    && let Some(record) = format.decode(bytes).map_err(|error| format!("line {number}: {error}"))?
                {
                    return Ok(Some(record));
                }
            }
        };
        Ok(Box::new(std::iter::from_fn(move || next().transpose())))
    }
}

impl<T, F: Encode<T>> WriteFormat<T> for Lines<F> {
    fn extension(&self) -> &str {
        &self.extension
    }

    fn write(&mut self, records: impl Iterator<Item = Result<T, UserError>>) -> Result<Vec<u8>, UserError> {
        let mut text = Vec::new();
        for record in records {
            self.format.encode(&record?, &mut text)?;
            text.push(b'\n');
        }
        Ok(match self.extension.rsplit('.').next() {
            Some("gz") => {
                let mut packer = GzEncoder::new(Vec::new(), flate2::Compression::default());
                packer.write_all(&text)?;
                packer.finish()?
            }
            Some("zst") => zstd::bulk::compress(&text, zstd::DEFAULT_COMPRESSION_LEVEL)?,
            _ => text,
        })
    }
}
