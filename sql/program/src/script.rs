//! Scripts with their origin, for errors that show their line.

use std::io::Read;
use std::path::Path;

use tidemill_sql_planner::syntax::SCRIPT_BYTES_MAX;
use tidemill_sql_planner::{Error, mask_option};
use unicode_width::UnicodeWidthStr;

use crate::table_text::visible;

/// Even in UTF-16, a file of this size is refused for its length.
const READ_BYTES_MAX: u64 = 2 * SCRIPT_BYTES_MAX as u64 + 8;

pub(crate) struct Script {
    /// The file. `None`: the text was typed.
    name: Option<String>,
    pub(crate) text: String,
}

/// Returns whether a text may hold a password, which must enter neither a log nor the history.
pub(crate) fn may_have_password(text: &str) -> bool {
    let text = text.to_lowercase().replace("${secret:", "");
    let words = "password passphrase secret jaas ssl.key private.key access-key access.key user-info bearer";
    words.split(' ').any(|word| text.contains(word))
        || text.split(['\'', '"']).any(|part| part.contains("://") && mask_option("", part) != part)
}

/// Tells whether the last of the lines may hold a password, or may continue an option that holds one.
fn ends_near_password(lines: &[&str]) -> bool {
    let Some((last, earlier)) = lines.split_last() else { return false };
    let continued = earlier.iter().rev().take_while(|line| !line.trim_end().ends_with([',', ';', ')']));
    continued.chain([last]).any(|line| may_have_password(line))
}

impl Script {
    pub(crate) fn typed(text: String) -> Self {
        Self { name: None, text }
    }

    /// Reads a file, or standard input for `-`, in UTF-8, or in UTF-16 with a byte order mark.
    pub(crate) fn read(path: &Path) -> Result<Self, String> {
        let name = path.display().to_string();
        let mut bytes = Vec::new();
        let input: std::io::Result<Box<dyn Read>> = if name == "-" {
            Ok(Box::new(std::io::stdin()))
        } else {
            std::fs::File::open(path).map(|file| Box::new(file) as _)
        };
        let read = input.and_then(|input| input.take(READ_BYTES_MAX).read_to_end(&mut bytes));
        read.map_err(|error| format!("cannot read {name}: {error}"))?;
        let (text, encoding, is_malformed) = encoding_rs::UTF_8.decode(&bytes);
        // The limit may have cut a letter of a longer script.
        if is_malformed && (bytes.len() as u64) < READ_BYTES_MAX {
            return Err(format!("cannot read {name}: the file is not {}; save the script as UTF-8", encoding.name()));
        }
        Ok(Self { name: Some(name).filter(|name| name != "-"), text: text.trim_start_matches('\u{feff}').to_owned() })
    }

    /// Returns the error with the script's name, and with a mark under its place. Near a password, it quotes nothing.
    pub(crate) fn explain(&self, error: &Error) -> String {
        const BEFORE: usize = 60;
        const SHOWN: usize = 110;
        let name = self.name.as_ref().map(|name| format!("{name}, ")).unwrap_or_default();
        let text = self.text.replace("\r\n", "\n").replace('\r', "\n");
        let count = error.place().and_then(|place| usize::try_from(place.line).ok()).unwrap_or(0);
        let lines: Vec<&str> = text.lines().take(count).collect();
        let message = error.to_string();
        if ends_near_password(&lines) {
            return format!("{name}{}", visible(message.split(", but found ").next().unwrap_or_default()));
        }
        let excerpt = error.place().and_then(|place| {
            let line = lines.get(count.checked_sub(1)?)?;
            let column = usize::try_from(place.column).ok()?.saturating_sub(1);
            let shown: Vec<char> =
                line.replace('\t', " ").chars().skip(column.saturating_sub(BEFORE)).take(SHOWN).collect();
            let before = visible(&shown.iter().take(column.min(BEFORE)).collect::<String>());
            Some(format!("\n  {}\n  {}^", visible(&shown.iter().collect::<String>()), " ".repeat(before.width())))
        });
        format!("{name}{}{}", visible(&message), excerpt.unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(bytes: &[u8]) -> Result<String, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, bytes).unwrap();
        Script::read(file.path()).map(|script| script.text)
    }

    #[test]
    fn script_is_decoded_exactly_or_refused() {
        let marked = "\u{feff}SELECT 'Köln';\r\n";
        let little: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let big: Vec<u8> = marked.encode_utf16().flat_map(u16::to_be_bytes).collect();
        for bytes in [marked.as_bytes(), &little, &big] {
            assert_eq!(read(bytes).as_deref(), Ok("SELECT 'Köln';\r\n"));
        }
        assert!(read(b"SELECT 'K\xf6ln'").unwrap_err().contains("not UTF-8"));
        assert!(read(&little[..little.len() - 1]).unwrap_err().contains("not UTF-16LE"));
    }
}
