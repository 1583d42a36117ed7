//! JSON Lines: the storage format of a run, and the input for a Porcupine program.

use std::io::{BufRead, Write};

use anyhow::Context;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Writes one item per line.
pub fn write<'a, T: Serialize + 'a>(mut to: impl Write, items: impl IntoIterator<Item = &'a T>) -> anyhow::Result<()> {
    for item in items {
        serde_json::to_writer(&mut to, item).context("write a line of JSON")?;
        to.write_all(b"\n").context("write a line of JSON")?;
    }
    to.flush().context("write lines of JSON")
}

/// Reads the output of [`write()`]. Ignores an unterminated last line, which a killed writer may leave.
pub fn read<T: DeserializeOwned>(mut from: impl BufRead) -> anyhow::Result<Vec<T>> {
    let mut items = Vec::new();
    let mut line = String::new();
    loop {
        line.clear();
        let length = from.read_line(&mut line).context("read a line of JSON")?;
        if length == 0 || !line.ends_with('\n') {
            return Ok(items);
        }
        let number = items.len() + 1;
        items.push(serde_json::from_str(&line).with_context(|| format!("line {number} does not fit: {line}"))?);
    }
}
