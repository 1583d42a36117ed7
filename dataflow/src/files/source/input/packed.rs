//! Decompresses files, including files of several concatenated streams.

use std::io::{self, BufRead, BufReader, Read};

use bzip2::read::MultiBzDecoder;
use flate2::read::MultiGzDecoder;
use lzma_rust2::XzReader;
use ruzstd::decoding::errors::{FrameDecoderError, ReadFrameHeaderError};
use ruzstd::decoding::{BlockDecodingStrategy, FrameDecoder};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Compression {
    Gzip,
    Zstd,
    Bzip2,
    Xz,
}

impl Compression {
    fn name(self) -> &'static str {
        match self {
            Self::Gzip => "gzip",
            Self::Zstd => "zstd",
            Self::Bzip2 => "bzip2",
            Self::Xz => "xz",
        }
    }
}

/// Read buffer size for compressed data.
const READ_BYTES: usize = 64 * 1024;

pub(super) fn unpack(bytes: impl Read + Send + 'static, packing: Compression) -> impl Read + Send {
    let bytes = BufReader::with_capacity(READ_BYTES, bytes);
    let content: Box<dyn Read + Send> = match packing {
        Compression::Gzip => Box::new(MultiGzDecoder::new(bytes)),
        Compression::Zstd => Box::new(ZstdFrameReader { bytes, frame: FrameDecoder::new(), is_open: false }),
        Compression::Bzip2 => Box::new(MultiBzDecoder::new(bytes)),
        Compression::Xz => Box::new(XzReader::new(bytes, true)),
    };
    DecompressingReader { content, packing }
}

/// A reader that rewords decompression errors for the user.
struct DecompressingReader {
    content: Box<dyn Read + Send>,
    packing: Compression,
}

impl Read for DecompressingReader {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.content.read(into).map_err(|error| {
            if error.raw_os_error().is_some() || error.kind() == io::ErrorKind::Interrupted {
                return error;
            }
            let message = format!("its {} data is damaged or cut off: {error}", self.packing.name());
            io::Error::new(io::ErrorKind::InvalidData, message)
        })
    }
}

/// Decodes a zstd file's frames in sequence.
struct ZstdFrameReader<R> {
    bytes: R,
    frame: FrameDecoder,
    /// Whether a frame is being read.
    is_open: bool,
}

impl<R: BufRead> ZstdFrameReader<R> {
    /// Starts the next frame. Returns false at the end of the file.
    fn begin(&mut self) -> io::Result<bool> {
        while !self.bytes.fill_buf()?.is_empty() {
            match self.frame.reset(&mut self.bytes) {
                Ok(()) => return Ok(true),
                Err(FrameDecoderError::ReadFrameHeaderError(ReadFrameHeaderError::SkipFrame { length, .. })) => {
                    io::copy(&mut self.bytes.by_ref().take(length.into()), &mut io::sink())?;
                }
                Err(error) => return Err(io::Error::other(error)),
            }
        }
        Ok(false)
    }
}

impl<R: BufRead> Read for ZstdFrameReader<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        loop {
            if !self.is_open {
                self.is_open = self.begin()?;
                if !self.is_open {
                    return Ok(0);
                }
            }
            let count = self.frame.read(into)?;
            if count > 0 || into.is_empty() {
                return Ok(count);
            }
            if self.frame.is_finished() {
                self.is_open = false;
            } else {
                let decoded = self.frame.decode_blocks(&mut self.bytes, BlockDecodingStrategy::UptoBlocks(1));
                decoded.map_err(io::Error::other)?;
            }
        }
    }
}
