//! Escapes user-supplied text for display on a terminal or in a log.

use std::fmt::Write;

/// Escapes control and text-direction characters. Uses JSON escapes, so JSON output stays valid.
#[must_use]
pub fn visible(line: &str) -> String {
    escape(line, |_| false)
}

/// Escapes control and text-direction characters, except newlines and tabs.
#[must_use]
pub fn visible_lines(text: &str) -> String {
    escape(text, |c| matches!(c, '\n' | '\t'))
}

fn escape(text: &str, may: impl Fn(char) -> bool) -> String {
    let turns = |c: char| matches!(c, '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    let mut shown = String::with_capacity(text.len());
    for c in text.chars() {
        if (c.is_control() || turns(c)) && !may(c) {
            write!(shown, "\\u{:04x}", u32::from(c)).expect("a String takes all text");
        } else {
            shown.push(c);
        }
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn terminal_control_characters_are_escaped() {
        let text = "a \u{1b}[31mred\u{1b}[0m\tline\nü\u{202e}";
        assert_eq!(escape(text, |_| false), "a \\u001b[31mred\\u001b[0m\\u0009line\\u000aü\\u202e");
        assert_eq!(visible_lines("a\tb\n\u{7}"), "a\tb\n\\u0007");
    }
}
