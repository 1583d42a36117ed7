//! Prints one line per row, and the differences from the expected output.

use std::collections::BTreeMap;
use std::process::ExitCode;

use anyhow::{Error, Result, bail};

use crate::row::{Guarantee, Row};
use crate::setting::{ExecutionScenario, RunConfiguration};

const NAME_WIDTH: usize = 32;

/// Outcomes of the combinations, by row.
pub(crate) struct Report {
    rows: BTreeMap<&'static str, PassFailCounts>,
    failed: usize,
    passed: usize,
}

#[derive(Default)]
struct PassFailCounts {
    left: usize,
    passed: usize,
    failures: Vec<(RunConfiguration, Error)>,
}

impl Report {
    pub(crate) fn new(combinations: &[(&'static Row, RunConfiguration)]) -> Self {
        let mut rows = BTreeMap::<&'static str, PassFailCounts>::new();
        combinations.iter().for_each(|(row, _)| rows.entry(row.name).or_default().left += 1);
        Self { rows, failed: 0, passed: 0 }
    }

    /// Records an outcome. Prints the row's line after its last combination.
    pub(crate) fn add(&mut self, row: &'static Row, setting: RunConfiguration, outcome: Result<()>) {
        let tally = self.rows.entry(row.name).or_default();
        match outcome {
            Ok(()) => tally.passed += 1,
            Err(error) => tally.failures.push((setting, error)),
        }
        tally.left -= 1;
        if tally.left > 0 {
            return;
        }
        self.passed += tally.passed;
        self.failed += tally.failures.len();
        let mut line = format!("{:NAME_WIDTH$} {:2} passed", row.name, tally.passed);
        if !tally.failures.is_empty() {
            line += &format!(", {} failed", tally.failures.len());
        }
        if !row.reservations().is_empty() {
            line += &format!("  ({})", row.reservations().join("; "));
        }
        println!("{line}");
        for (setting, error) in &tally.failures {
            println!("    {setting}: {error:#}");
        }
    }

    /// Prints the totals and returns the exit code.
    pub(crate) fn end(self) -> ExitCode {
        println!("{} passed, {} failed", self.passed, self.failed);
        if self.failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
    }
}

/// Compares the output with the expected lines, ignoring order.
pub(crate) fn compare(found: &[String], expected: &[String], row: &Row, setting: RunConfiguration) -> Result<()> {
    let disturbed = matches!(setting.course, ExecutionScenario::Failure | ExecutionScenario::Savepoint);
    let guarantee = if disturbed { row.guarantee } else { Guarantee::Exact };
    // Actual minus expected occurrences of each line.
    let mut surplus = BTreeMap::<&str, i64>::new();
    expected.iter().for_each(|line| *surplus.entry(line).or_default() -= 1);
    let known: Vec<&str> = surplus.keys().copied().collect();
    found.iter().for_each(|line| *surplus.entry(line).or_default() += 1);
    let missing = surplus.iter().filter(|(_, count)| **count < 0 && !matches!(guarantee, Guarantee::Loses(_)));
    let wrong = surplus.iter().filter(|(line, count)| {
        let may_repeat = matches!(guarantee, Guarantee::Repeats(_)) && known.binary_search(line).is_ok();
        **count > 0 && !may_repeat
    });
    let told = |what: &str, lines: Vec<(&&str, &i64)>| {
        let first = lines.first().map(|(line, _)| format!("{what} {line}"));
        let more = if lines.len() > 1 { format!(" and {} more", lines.len() - 1) } else { String::new() };
        first.map(|first| first + &more)
    };
    let differences = [told("missing", missing.collect()), told("unexpected", wrong.collect())];
    let differences = differences.into_iter().flatten().collect::<Vec<_>>();
    if differences.is_empty() {
        return Ok(());
    }
    bail!("{}; {} lines, {} expected", differences.join("; "), found.len(), expected.len())
}
