//! Decodes a file of settings.

/// Decodes UTF-8, or UTF-16 with a byte order mark. An error completes "cannot read FILE: ".
pub fn decode(bytes: &[u8]) -> Result<String, String> {
    let (text, encoding, is_malformed) = encoding_rs::UTF_8.decode(bytes);
    // Without its mark, UTF-16 would pass for UTF-8 with zero bytes.
    if is_malformed || text.contains('\0') {
        return Err(format!("the file is not {}; save it as UTF-8", encoding.name()));
    }
    Ok(text.trim_start_matches('\u{feff}').to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(text: &str, unit: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(unit).collect()
    }

    #[test]
    fn byte_order_mark_selects_the_encoding() {
        let marked = "\u{feff}zone: büro";
        for bytes in [
            "zone: büro".into(),
            marked.into(),
            format!("\u{feff}{marked}").into(),
            utf16(marked, u16::to_le_bytes),
            utf16(marked, u16::to_be_bytes),
        ] {
            assert_eq!(decode(&bytes).as_deref(), Ok("zone: büro"));
        }
    }

    #[test]
    fn undecodable_text_is_refused_with_its_encoding() {
        for (bytes, cause) in [
            (b"zone: b\xfcro".to_vec(), "not UTF-8"),
            (utf16("zone: a", u16::to_le_bytes), "not UTF-8"),
            (b"\xff\xfea\0b".to_vec(), "not UTF-16LE"),
            (b"\xfe\xff\xd8\0\0a".to_vec(), "not UTF-16BE"),
        ] {
            assert!(decode(&bytes).unwrap_err().contains(cause), "{bytes:?}");
        }
    }
}
