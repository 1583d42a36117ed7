//! Verifies the job's output against an independent word count by coreutils.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};

use crate::observe::published_parts;
use crate::text::InputFolder;

/// Pipeline that lower-cases the text and counts words of ASCII letters, digits and underscores.
const COUNT: &str = r"cat -- *.txt | LC_ALL=C tr A-Z a-z | LC_ALL=C tr -cs 'a-z0-9_' '\n' | LC_ALL=C sort | uniq -c";

/// Compares the job's output with the count by coreutils, and prints the top words.
pub(super) fn check_counts(text: &InputFolder, output: &Path) -> Result<()> {
    let expected = count(text.folder())?;
    let counted = read_totals(output)?;
    if counted != expected {
        let differing = expected.iter().find(|(word, occurrences)| counted.get(*word) != Some(occurrences));
        bail!(
            "the counts differ from coreutils': first {differing:?}; {} words, {} expected",
            counted.len(),
            expected.len()
        );
    }
    let mut top: Vec<_> = counted.iter().collect();
    top.sort_by_key(|(_, occurrences)| std::cmp::Reverse(**occurrences));
    let top: Vec<String> = top.iter().take(10).map(|(word, occurrences)| format!("{word} {occurrences}")).collect();
    println!("top words: {}", top.join(", "));
    let words: u64 = counted.values().sum();
    println!("output is exact: {words} rows, none lost or repeated; the {} totals equal coreutils'", counted.len());
    Ok(())
}

/// Returns each word's total. Fails unless the output has each of its counts from 1 on exactly once.
fn read_totals(output: &Path) -> Result<BTreeMap<String, u64>> {
    let mut rows: BTreeMap<String, Vec<u64>> = BTreeMap::new();
    for part in published_parts(output) {
        for line in std::fs::read_to_string(part)?.lines() {
            let (word, count) = line.rsplit_once(' ').with_context(|| format!("a line of the output: {line:?}"))?;
            rows.entry(word.to_owned()).or_default().push(count.parse()?);
        }
    }
    let mut totals = BTreeMap::new();
    for (word, mut counts) in rows {
        counts.sort_unstable();
        let total = u64::try_from(counts.len())?;
        ensure!(counts.into_iter().eq(1..=total), "a count of the word {word:?} is lost or repeated");
        totals.insert(word, total);
    }
    Ok(totals)
}

fn count(folder: &Path) -> Result<BTreeMap<String, u64>> {
    let command = format!("set -o pipefail; {COUNT}");
    let output = Command::new("bash").args(["-c", &command]).current_dir(folder).output().context("run coreutils")?;
    ensure!(output.status.success(), "coreutils failed: {}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8(output.stdout)?;
    let parse = |line: &str| -> Option<Result<(String, u64)>> {
        let (occurrences, word) = line.trim_start().split_once(' ')?;
        (!word.is_empty()).then(|| Ok((word.to_owned(), occurrences.parse()?)))
    };
    text.lines().filter_map(parse).collect()
}
