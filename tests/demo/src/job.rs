//! The demo's job: `tidemill-demo-job INPUT OUTPUT GO` counts words in streaming mode, and publishes every new count.
//!
//! It reads slowly until the file `GO` exists, so that a small input outlasts the faults on any machine.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, bail};
use tidemill::{CsvWriteOptions, Environment, SmolStr};

const LINE_DELAY: Duration = Duration::from_millis(8);

/// Parts stay smaller, because each checkpoint ends one.
const PART_BYTES: u64 = 64 << 20;

/// Splits a line into lower-case runs of ASCII letters, digits and underscores, each with the count 1.
fn words(mut line: String) -> Vec<(SmolStr, u64)> {
    line.make_ascii_lowercase();
    let runs = line.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
    runs.filter(|run| !run.is_empty()).map(|word| (word.into(), 1)).collect()
}

fn main() -> Result<()> {
    let env = Environment::from_args()?;
    let [input, output, go] = env.args() else { bail!("usage: tidemill-demo-job INPUT OUTPUT GO") };
    let go = PathBuf::from(go);
    let slowly = move |line: String| {
        if !go.exists() {
            std::thread::sleep(LINE_DELAY);
        }
        line
    };
    env.read_text_file(input.as_str())
        .uid("lines")
        .map(slowly)
        .flat_map(words)
        .key_by_ref(|pair| &pair.0)
        .reduce(|total, next| total.1 += next.1)
        .uid("counts")
        .write_as_csv_with(output.as_str(), CsvWriteOptions::default().delimiter(' '))
        .rolling(PART_BYTES, Duration::from_secs(60))
        .uid("output");
    env.execute("word count")?;
    Ok(())
}
