//! Tests that every supported input form yields the same text.

use std::io::Write;

use flate2::write::GzEncoder;

use super::*;

const TEXT: &str = "Der M\u{fc}ller mahlt\nzwei\n";

/// Writes `bytes` to a file and reads back its decoded text.
fn read(bytes: &[u8], encoding: Option<&'static Encoding>) -> io::Result<Vec<u8>> {
    let folder = tempfile::tempdir()?;
    let path = folder.path().join("text");
    fs::write(&path, bytes)?;
    let mut text = Vec::new();
    open(&path, encoding, 0)?.text.read_to_end(&mut text)?;
    Ok(text)
}

fn utf_16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    format!("\u{feff}{text}").encode_utf16().flat_map(bytes).collect()
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut packed = GzEncoder::new(Vec::new(), flate2::Compression::fast());
    packed.write_all(bytes).unwrap();
    packed.finish().unwrap()
}

#[test]
fn encodings_and_compressions_give_the_same_text() {
    let latin: Vec<u8> = TEXT.chars().map(|character| u8::try_from(u32::from(character)).unwrap()).collect();
    let two = [gzip(b"Der M\xc3"), gzip(&TEXT.as_bytes()[6..])].concat();
    let cases = [
        (TEXT.as_bytes().to_vec(), None),
        (utf_16(TEXT, u16::to_le_bytes), None),
        (utf_16(TEXT, u16::to_be_bytes), None),
        (utf_16(TEXT, u16::to_be_bytes), Some(encoding_rs::WINDOWS_1252)),
        (latin.clone(), Some(encoding_rs::WINDOWS_1252)),
        (gzip(TEXT.as_bytes()), None),
        (gzip(&latin), Some(encoding_rs::WINDOWS_1252)),
        (gzip(&utf_16(TEXT, u16::to_le_bytes)), None),
        (two, None),
    ];
    for (bytes, encoding) in cases {
        assert_eq!(String::from_utf8(read(&bytes, encoding).unwrap()).unwrap(), TEXT, "{bytes:x?}");
    }
}

#[test]
fn damaged_and_binary_input_is_reported() {
    let long = gzip(&(0..50_000_u32).flat_map(u32::to_le_bytes).collect::<Vec<u8>>());
    let cut = read(&long[..long.len() / 2], None).unwrap_err();
    assert!(cut.to_string().contains("its gzip data is damaged or cut off"), "{cut}");
    assert!(read(&gzip(&gzip(b"text")), None).unwrap_err().to_string().contains("twice"));
    let not_japanese = read(b"a\x81\n", Some(encoding_rs::SHIFT_JIS)).unwrap();
    assert!(std::str::from_utf8(&not_japanese).is_err(), "{not_japanese:?}");
}

#[test]
fn a_pipe_is_read_to_its_end_and_only_once() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("pipe");
    rustix::fs::mknodat(rustix::fs::CWD, &path, rustix::fs::FileType::Fifo, 0o600.into(), 0).unwrap();
    let mut text = open(&path, None, 0).unwrap().text;
    assert_eq!(text.read(&mut [0; 9]).unwrap_err().kind(), io::ErrorKind::WouldBlock);
    fs::write(&path, gzip(TEXT.as_bytes())).unwrap();
    let mut read = Vec::new();
    loop {
        match text.read_to_end(&mut read) {
            Ok(_) => break,
            Err(error) => assert_eq!(error.kind(), io::ErrorKind::WouldBlock),
        }
        std::thread::yield_now();
    }
    assert_eq!(read, TEXT.as_bytes());
    assert!(open(&path, None, 0).err().unwrap().to_string().contains("cannot be read again; restart"));
}

#[test]
fn compression_is_detected_by_magic_bytes() {
    let text = TEXT.repeat(1000);
    let mut bzip2 = bzip2::write::BzEncoder::new(Vec::new(), bzip2::Compression::fast());
    bzip2.write_all(text.as_bytes()).unwrap();
    let mut xz = lzma_rust2::XzWriter::new(Vec::new(), lzma_rust2::XzOptions::with_preset(1)).unwrap();
    xz.write_all(text.as_bytes()).unwrap();
    let zstd = ruzstd::encoding::compress_to_vec(text.as_bytes(), ruzstd::encoding::CompressionLevel::Fastest);
    // A skippable frame, which pzstd writes at the start of a file.
    let skipped = [b"\x50\x2a\x4d\x18\x03\0\0\0abc".as_slice(), &zstd].concat();
    for packed in [gzip(text.as_bytes()), bzip2.finish().unwrap(), xz.finish().unwrap(), zstd, skipped] {
        assert!(packed.len() < text.len());
        let read = read(&packed.repeat(2), None).unwrap();
        assert_eq!(String::from_utf8(read).unwrap(), text.repeat(2), "{:x?}", &packed[..9]);
    }
}
