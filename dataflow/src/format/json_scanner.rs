//! Takes the usual tokens from a JSON text, and cuts out the other values for a complete parser.

use wide::u8x16;

/// The most digits that always fit an `i64`.
const DIGITS_MAX: usize = 18;

/// A position in a JSON text, for formats whose schema is a value. Each method skips white space first.
#[derive(Debug, Clone)]
pub struct JsonScanner<'a> {
    json: &'a str,
    at: usize,
}

impl<'a> JsonScanner<'a> {
    /// Begins at the start of the text.
    #[inline]
    pub fn new(json: &'a str) -> Self {
        Self { json, at: 0 }
    }

    #[inline(always)]
    fn byte(&self) -> Option<u8> {
        self.json.as_bytes().get(self.at).copied()
    }

    /// Skips white space, and returns the next byte.
    #[inline(always)]
    pub fn peek(&mut self) -> Option<u8> {
        loop {
            match self.byte()? {
                byte @ b'!'.. => return Some(byte),
                b' ' | b'\t' | b'\r' | b'\n' => self.at += 1,
                byte => return Some(byte),
            }
        }
    }

    /// Takes a byte, if it is next.
    #[inline(always)]
    pub fn takes(&mut self, byte: u8) -> bool {
        let is_next = self.byte() == Some(byte) || self.peek() == Some(byte);
        if is_next {
            self.at += 1;
        }
        is_next
    }

    /// Takes a text, if it is next.
    #[inline(always)]
    pub fn takes_word(&mut self, word: &str) -> bool {
        let is_next =
            self.has_next(word.as_bytes()) || self.peek() == word.bytes().next() && self.has_next(word.as_bytes());
        if is_next {
            self.at += word.len();
        }
        is_next
    }

    /// Compares a short word by its two ends, which costs less than a call.
    #[inline(always)]
    fn has_next(&self, word: &[u8]) -> bool {
        let Some(next) = self.json.as_bytes().get(self.at..self.at + word.len()) else { return false };
        match word.len() {
            8..=16 => next.first_chunk::<8>() == word.first_chunk() && next.last_chunk::<8>() == word.last_chunk(),
            4..8 => next.first_chunk::<4>() == word.first_chunk() && next.last_chunk::<4>() == word.last_chunk(),
            _ => next == word,
        }
    }

    /// Takes a string, unless it has escapes.
    #[inline(always)]
    pub fn string(&mut self) -> Option<&'a str> {
        let before = self.at;
        if !self.takes(b'"') {
            return None;
        }
        let (start, end) = (self.at, special_from(self.json.as_bytes(), self.at));
        let is_plain = self.json.as_bytes().get(end) == Some(&b'"');
        self.at = if is_plain { end + 1 } else { before };
        if is_plain { self.json.get(start..end) } else { None }
    }

    /// Takes an integer, unless it is long or `-0`.
    #[inline(always)]
    pub fn integer(&mut self) -> Option<i64> {
        let is_negative = self.peek()? == b'-';
        let (bytes, start) = (self.json.as_bytes(), self.at + usize::from(is_negative));
        let (mut end, mut value) = (start, 0_i64);
        while let Some(digit @ 0..=9) = bytes.get(end).map(|byte| byte.wrapping_sub(b'0')) {
            (end, value) = (end + 1, value.wrapping_mul(10).wrapping_add(digit.into()));
        }
        let is_plain = (1..=DIGITS_MAX).contains(&(end - start))
            && (bytes[start] != b'0' || end == self.at + 1)
            && !matches!(bytes.get(end), Some(b'.' | b'e' | b'E'));
        is_plain.then(|| {
            self.at = end;
            if is_negative { -value } else { value }
        })
    }

    /// Takes any member's or element's value, and returns its text unchecked.
    pub fn cut(&mut self) -> Option<&'a str> {
        self.peek()?;
        let (bytes, start, mut open) = (self.json.as_bytes(), self.at, 0_usize);
        while let Some(byte) = self.byte() {
            match byte {
                b',' | b':' | b'}' | b']' if open == 0 => break,
                b'{' | b'[' => open += 1,
                b'}' | b']' => open -= 1,
                b'"' => loop {
                    self.at = special_from(bytes, self.at + 1);
                    match self.byte()? {
                        b'"' => break,
                        b'\\' => self.at += 1,
                        _ => return None,
                    }
                },
                _ => {}
            }
            self.at += 1;
        }
        self.json.get(start..self.at)
    }

    pub(super) fn take_rest(&mut self) -> &'a str {
        self.json.get(std::mem::replace(&mut self.at, self.json.len())..).unwrap_or_default()
    }
}

/// Returns a bit for each quote, backslash and control character.
#[inline(always)]
fn special_bits(block: [u8; 16]) -> u32 {
    let block = u8x16::from(block);
    let controls = block.min(u8x16::splat(b' ' - 1)).simd_eq(block);
    (block.simd_eq(u8x16::splat(b'"')) | block.simd_eq(u8x16::splat(b'\\')) | controls).to_bitmask()
}

/// Returns the place of the next quote, backslash or control character, or the text's length.
#[inline(always)]
fn special_from(bytes: &[u8], at: usize) -> usize {
    let mut rest = bytes.get(at..).unwrap_or_default();
    while let Some((block, behind)) = rest.split_first_chunk() {
        let found = special_bits(*block);
        if found != 0 {
            return bytes.len() - rest.len() + found.trailing_zeros() as usize;
        }
        rest = behind;
    }
    let found = match bytes.last_chunk() {
        Some(last) => special_bits(*last) >> (last.len() - rest.len()),
        None => special_bits_of_short(rest),
    };
    bytes.len() - rest.len().saturating_sub(found.trailing_zeros() as usize)
}

#[cold]
fn special_bits_of_short(bytes: &[u8]) -> u32 {
    let mut block = [b' '; 16];
    block[..bytes.len()].copy_from_slice(bytes);
    special_bits(block)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn special_bytes_are_found_at_each_place() {
        for length in 0..50 {
            for place in 0..length {
                for special in [b'"', b'\\', 0, 0x1f] {
                    let mut bytes: Vec<u8> = [b' ', 0x80, 0xff].into_iter().cycle().take(length).collect();
                    bytes[place] = special;
                    for at in 0..length + 2 {
                        assert_eq!(special_from(&bytes, at), if at <= place { place } else { length });
                    }
                }
            }
        }
    }
}
