//! Takes the usual tokens from a JSON text, and cuts out the other values for a complete parser.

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

/// Returns the place of the next quote, backslash or control character, or the text's length.
#[inline(always)]
fn special_from(bytes: &[u8], mut at: usize) -> usize {
    while let Some(block) = bytes.get(at..).and_then(|rest| rest.first_chunk::<16>()) {
        // This form compiles to vector instructions.
        let mut marks = [0_u8; 16];
        for (mark, &byte) in marks.iter_mut().zip(block) {
            *mark = 0_u8.wrapping_sub(u8::from((byte == b'"') | (byte == b'\\') | (byte < b' ')));
        }
        let found = u128::from_le_bytes(marks);
        if found != 0 {
            return at + found.trailing_zeros() as usize / 8;
        }
        at += 16;
    }
    let rest = bytes.get(at..).unwrap_or_default();
    rest.iter().position(|byte| matches!(byte, b'"' | b'\\' | ..b' ')).map_or(bytes.len(), |offset| at + offset)
}
