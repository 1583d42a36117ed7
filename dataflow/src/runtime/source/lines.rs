//! The lines of a file that begin in a range of its text, or the records that go over several of them.

use std::io::{self, Read};
use std::ops::Range;
use std::path::Path;

use encoding_rs::Encoding;
use memchr::{memchr, memchr_iter};

use super::input::{self, Input};
use crate::format::{Extent, Quoting};

/// How much is read at a time: little first, since most files are small.
const READ_BYTES: (usize, usize) = (16 * 1024, 256 * 1024);

/// The longest line: a bound on what a file without line ends can make a task hold.
pub const LINE_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// The longest record of several lines: so far is looked for the quote that closes a field.
const RECORD_BYTES_MAX: usize = 1024 * 1024;

/// The mark of UTF-8 with which some programs begin a file.
const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

/// How lines are found.
#[derive(Debug, Clone, Copy)]
pub(super) struct Manner {
    pub(super) encoding: Option<&'static Encoding>,
    /// The longest line.
    pub(super) bytes_max: u64,
    /// Which records may go over several lines; none: each is one.
    pub(super) quoting: Option<Quoting>,
}

/// How far lines are counted to say where one stands: a look at so much text takes a second or two.
const COUNTED_BYTES_MAX: u64 = 1024 * 1024 * 1024;

/// The number of the line, from 1, that begins at a place of a file; none: that would take long.
#[cold]
pub(super) fn line_number(path: &Path, position: u64, manner: Manner) -> Option<u64> {
    if position > COUNTED_BYTES_MAX {
        return None;
    }
    let mut lines = Lines::open(path, 0..position, manner).ok()?;
    while lines.position() < position && !matches!(lines.next_line().ok()?, Line::End | Line::Awaited) {}
    lines.number
}

/// A line, or a record of several, and where it stands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Found<'a> {
    /// What it has, without its end.
    pub(super) text: &'a [u8],
    /// The place in the text at which it begins.
    pub(super) position: u64,
    /// The number of its line, from 1; none: reading began within the file, so nobody has counted.
    pub(super) number: Option<u64>,
}

/// What a look for the next line found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Line<'a> {
    /// A line.
    Complete(Found<'a>),
    /// The beginning of a line that is too long; its rest is left out.
    TooLong(Found<'a>),
    /// There may be more later.
    Awaited,
    /// No further line begins in the range.
    End,
}

/// The lines of one file that begin in a range.
pub(super) struct Lines {
    text: Box<dyn Read + Send>,
    buffer: Vec<u8>,
    /// Which bytes of the buffer are text that is still to come.
    begin: usize,
    filled: usize,
    has_ended: bool,
    /// Where `begin` is in the text.
    position: u64,
    /// The number of the next line.
    number: Option<u64>,
    end: u64,
    /// Whether the range is one of the text, not of the file: then the text may end before it.
    is_stream: bool,
    /// Whether lines end with CR alone; none: that is not known yet.
    has_old_line_ends: Option<bool>,
    /// Whether the rest of a line that was too long comes next.
    in_long_line: bool,
    manner: Manner,
    /// How long the mark at the begin of the text is, which belongs to the first line.
    mark: usize,
    /// What the last line took: bytes, and lines; and the mark before it.
    last: (usize, u64, usize),
}

impl Lines {
    pub(super) fn open(path: &Path, range: Range<u64>, manner: Manner) -> io::Result<Self> {
        // A line begins at the start exactly when a line end is before it; else it belongs to the range before.
        let from = range.start.saturating_sub(1);
        let Input { text, position, is_stream, has_old_line_ends } = if range.is_empty() {
            let text = Box::new(io::empty());
            Input { text, position: range.start, is_stream: true, has_old_line_ends: Some(false) }
        } else {
            input::open(path, manner.encoding, from)?
        };
        let mut lines = Self {
            text,
            buffer: vec![0; READ_BYTES.0],
            begin: 0,
            filled: 0,
            has_ended: false,
            position,
            number: (position == 0).then_some(1),
            end: if is_stream && !range.is_empty() { u64::MAX } else { range.end },
            is_stream,
            has_old_line_ends,
            in_long_line: false,
            manner,
            mark: 0,
            last: (0, 0, 0),
        };
        if !range.is_empty() {
            lines.pass_to(range.start)?;
        }
        Ok(lines)
    }

    /// Goes on to the first line that begins at a place or behind it.
    pub(super) fn pass_to(&mut self, start: u64) -> io::Result<()> {
        while self.position < start {
            self.number = None;
            if self.begin == self.filled && !self.fill()? {
                return Ok(());
            }
            let before = usize::try_from(start.saturating_sub(self.position + 1)).unwrap_or(usize::MAX);
            if before > 0 {
                self.take(before.min(self.filled - self.begin));
            } else {
                return self.pass_line().map(|_| ());
            }
        }
        Ok(())
    }

    /// Where the next line begins.
    #[inline]
    pub(super) fn position(&self) -> u64 {
        self.position
    }

    /// Whether the text can only be read from its begin.
    pub(super) fn is_stream(&self) -> bool {
        self.is_stream
    }

    /// The range in which further lines begin.
    pub(super) fn rest(&self) -> Range<u64> {
        self.position..self.end.max(self.position)
    }

    /// The next line.
    #[inline]
    pub(super) fn next_line(&mut self) -> io::Result<Line<'_>> {
        if self.position >= self.end {
            return Ok(Line::End);
        }
        let bytes_max = usize::try_from(self.manner.bytes_max).unwrap_or(usize::MAX);
        let mut searched = 0;
        let (length, line) = loop {
            let text = &self.buffer[self.begin..self.filled];
            let found = memchr(b'\n', &text[searched..]).map(|offset| searched + offset);
            if self.in_long_line || found.unwrap_or(text.len()) >= bytes_max {
                return self.next_unusual(bytes_max);
            }
            // How lines end may show later, and a CR at the very end is a line end or belongs to one.
            searched = if self.has_old_line_ends.is_none() { 0 } else { text.len().saturating_sub(1) };
            match (found, self.has_ended) {
                (Some(line), _) => {
                    if let Some(end) = self.record_end(line) {
                        break (end, line);
                    }
                    searched = line;
                }
                (None, true) if text.is_empty() => return self.end_of_text(),
                (None, true) => break (text.len(), text.len()),
                (None, false) => {}
            }
            match self.fill() {
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(Line::Awaited),
                Err(error) => return Err(error),
            }
        };
        let begin = self.begin;
        let position = self.position;
        let number = self.number;
        let behind = length + usize::from(begin + length < self.filled);
        let mark = self.mark;
        self.take(behind);
        let text = &self.buffer[begin..begin + length];
        let lines = if length == line { 1 } else { 1 + memchr_iter(b'\n', text).count() };
        self.last = (behind, u64::try_from(lines).unwrap_or(1), mark);
        self.number = number.map(|number| number + self.last.1);
        Ok(Line::Complete(Found { text: text.strip_suffix(b"\r").unwrap_or(text), position, number }))
    }

    /// Gives the last line once more, before any other.
    pub(super) fn back(&mut self) {
        let (bytes, lines, mark) = std::mem::take(&mut self.last);
        self.in_long_line = false;
        self.begin -= bytes;
        self.position -= u64::try_from(bytes + mark).unwrap_or(0);
        self.mark = mark;
        self.number = self.number.map(|number| number - lines);
    }

    /// Where the record ends that begins the text, whose first line ends here; none: more text is needed to know.
    #[inline]
    fn record_end(&self, line: usize) -> Option<usize> {
        let Some(quoting) = self.manner.quoting else { return Some(line) };
        let text = &self.buffer[self.begin..self.filled];
        if memchr(b'"', &text[..line]).is_none() {
            return Some(line);
        }
        let bytes_max = RECORD_BYTES_MAX.min(usize::try_from(self.manner.bytes_max).unwrap_or(usize::MAX));
        match quoting.extent(text, self.has_ended) {
            Extent::Record(end) if end <= bytes_max.max(line) => Some(end),
            Extent::Open if text.len() <= bytes_max => None,
            Extent::Line | Extent::Record(_) | Extent::Open => Some(line),
        }
    }

    /// A line that is too long, or the line behind it.
    #[cold]
    fn next_unusual(&mut self, bytes_max: usize) -> io::Result<Line<'_>> {
        if self.in_long_line {
            return match self.pass_line() {
                Ok(true) => {
                    self.in_long_line = false;
                    self.next_line()
                }
                Ok(false) => self.end_of_text(),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(Line::Awaited),
                Err(error) => Err(error),
            };
        }
        let begin = self.begin;
        let position = self.position;
        let number = self.number;
        let mark = self.mark;
        self.take(bytes_max);
        self.last = (bytes_max, 1, mark);
        self.in_long_line = true;
        self.number = number.map(|number| number + 1);
        Ok(Line::TooLong(Found { text: &self.buffer[begin..begin + bytes_max], position, number }))
    }

    /// Goes on behind the next line end; answers whether there is one.
    fn pass_line(&mut self) -> io::Result<bool> {
        loop {
            if let Some(end) = memchr(b'\n', &self.buffer[self.begin..self.filled]) {
                self.take(end + 1);
                return Ok(true);
            }
            // A CR at the very end may be a line end.
            let left = self.filled - self.begin;
            if self.has_ended {
                self.take(left);
                return Ok(false);
            }
            self.take(left.saturating_sub(1));
            self.fill()?;
        }
    }

    #[cold]
    fn end_of_text(&self) -> io::Result<Line<'static>> {
        let position = self.position + u64::try_from(self.mark).unwrap_or(0);
        if self.is_stream || self.end == u64::MAX || position >= self.end {
            return Ok(Line::End);
        }
        let message = format!(
            "it ends at byte {position}, and had {} or more when the job found it: it was cut off or replaced while it was read",
            self.end
        );
        Err(io::Error::new(io::ErrorKind::InvalidData, message))
    }

    fn take(&mut self, bytes: usize) {
        self.begin += bytes;
        self.position += u64::try_from(bytes + std::mem::take(&mut self.mark)).unwrap_or(0);
    }

    /// Reads more text; answers whether there was some.
    #[cold]
    #[inline(never)]
    fn fill(&mut self) -> io::Result<bool> {
        if self.begin == self.filled {
            self.begin = 0;
            self.filled = 0;
            if self.position > 0 && self.buffer.len() < READ_BYTES.1 {
                self.buffer.resize(READ_BYTES.1, 0);
            }
        }
        if self.buffer.len() - self.filled < READ_BYTES.0 / 4 {
            self.buffer.copy_within(self.begin..self.filled, 0);
            self.filled -= self.begin;
            self.begin = 0;
            if self.buffer.len() - self.filled < READ_BYTES.0 / 4 {
                self.buffer.resize(self.buffer.len() * 2, 0);
            }
        }
        self.last = (0, 0, 0);
        let before = self.filled;
        loop {
            match self.text.read(&mut self.buffer[self.filled..]) {
                Ok(count) => {
                    self.filled += count;
                    self.has_ended = count == 0;
                    break;
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        if self.position == 0
            && before == self.begin
            && self.buffer[self.begin..self.filled].starts_with(BYTE_ORDER_MARK)
        {
            self.mark = BYTE_ORDER_MARK.len();
            self.begin += self.mark;
        }
        self.mend_line_ends(before);
        Ok(!self.has_ended)
    }

    /// Gives a text whose lines end with CR alone the line ends of others, byte by byte. A CR before an LF stays, so a CR at
    /// the very end waits for what comes next.
    fn mend_line_ends(&mut self, before: usize) {
        let text = &self.buffer[self.begin..self.filled];
        let is_old = match self.has_old_line_ends {
            Some(is_old) => is_old,
            None if memchr(b'\n', text).is_some() => false,
            None if self.has_ended || text.len() >= input::SHOWS_LINE_ENDS => input::has_old_line_ends(text),
            None => return,
        };
        // What came before this was known has not been mended.
        let from = if self.has_old_line_ends.is_none() { self.begin } else { before.saturating_sub(1).max(self.begin) };
        self.has_old_line_ends = Some(is_old);
        if !is_old {
            return;
        }
        for index in from..self.filled {
            let next = self.buffer.get(index + 1).filter(|_| index + 1 < self.filled);
            let is_end = next.map_or(self.has_ended, |next| *next != b'\n');
            if self.buffer[index] == b'\r' && is_end {
                self.buffer[index] = b'\n';
            }
        }
    }
}

#[cfg(test)]
mod tests;
