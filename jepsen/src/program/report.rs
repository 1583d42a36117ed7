//! Explains the judgement on a user's program: as text, as one HTML page, and with all differences in a file.

use std::fmt::Write;
use std::path::{Path, PathBuf};

use anyhow::Context;

use super::FaultToleranceVerdict;
use super::compare::{Difference, Differences, LikelyBugCause};
use super::outcome::{FiredFault, Outcome};
use crate::report::STYLE;
use crate::report::svg::{Svg, escaped};

/// Lines of each kind in the text, and characters of each.
const SHOWN: (usize, usize) = (5, 160);
const CHART: (f64, f64) = (900.0, 130.0);

/// Returns the judgement with its reasons. The first line is the verdict.
pub(super) fn text(judgement: &FaultToleranceVerdict, runs: &[Outcome]) -> String {
    match judgement {
        FaultToleranceVerdict::Survived(how) => format!("PASSED: {how}"),
        FaultToleranceVerdict::Inconclusive(why) => format!("INCONCLUSIVE: {why}"),
        FaultToleranceVerdict::Broke(why) => {
            let when = runs.last().map(|run| after(run, run.fired.len())).unwrap_or_default();
            format!("FAILED: {when}, {why}")
        }
        FaultToleranceVerdict::Differs(index, differences) => {
            let run = &runs[*index];
            let lists = lists(differences, |stage| format!(", first {}", suspect(run, stage)));
            let cause = advice(differences.cause(runs[0].is_finite()));
            format!(
                "FAILED: the output of {} differs from the undisturbed output\n{lists}likely cause: {cause}",
                run.name
            )
        }
        FaultToleranceVerdict::ByParallelism(differences) => format!(
            "INCONCLUSIVE: undisturbed runs differ by their parallelism, so a rescale cannot be judged\n{}likely cause: \
             the output depends on the order in which subtasks' records meet, or on state outside of checkpoints. Add \
             --without rescale,live-rescale.",
            lists(differences, |_| String::new())
        ),
        FaultToleranceVerdict::Unstable(differences) => format!(
            "INCONCLUSIVE: two undisturbed runs differ, so faults cannot be judged\n{}likely cause: the output depends \
             on the clock, on chance, or on the order in which subtasks' records meet; or runs share a destination \
             (use {{run}} or --before); or an endless job overwrites its rows. Let --check print only what must be equal.",
            lists(differences, |_| String::new())
        ),
    }
}

/// Names the last fault up to a stage that restarted subtasks, or else the last fault. Lines may appear a little later.
fn suspect(run: &Outcome, stage: usize) -> String {
    let restart = run.fired.iter().take(stage).rposition(|fired| fired.fault.restarts());
    after(run, restart.map_or(stage, |index| index + 1))
}

fn after(run: &Outcome, stage: usize) -> String {
    match stage.checked_sub(1).and_then(|index| run.fired.get(index)) {
        Some(fired) => format!("after fault {stage} ({} {})", fired.fault, fired.target),
        None => "before any fault".to_owned(),
    }
}

fn lists(differences: &Differences, when: impl Fn(usize) -> String) -> String {
    let mut text = String::new();
    for (kind, list) in differences.kinds() {
        let Some(first) = list.first() else { continue };
        text += &format!("{} {kind} lines{}:\n", list.len(), when(first.stage));
        for Difference { line, expected, found, .. } in list.iter().take(SHOWN.0) {
            let start: String = line.chars().take(SHOWN.1).collect();
            let rest = if start.len() < line.len() { "..." } else { "" };
            text += &format!("  {found} instead of {expected}: {start}{rest}\n");
        }
    }
    text
}

fn advice(cause: LikelyBugCause) -> &'static str {
    match cause {
        LikelyBugCause::Source => {
            "a source does not store its position, so it starts from its beginning after a restart. Return the position \
             from SplitReader::split."
        }
        LikelyBugCause::SourceOrState => {
            "the job starts over after a restart. Either a source does not store its position (SplitReader::split), or \
             a count is kept in a closure, where checkpoints do not see it."
        }
        LikelyBugCause::Sink => {
            "a sink is not idempotent: it writes at once, and a restart repeats the records since the last checkpoint. \
             Upsert by key, or use sink_with_marks or sink_in_transactions."
        }
        LikelyBugCause::Loss => {
            "records are lost at a restart. A sink or function buffers them outside of checkpoints, or a source resumes \
             at the newest record instead of its stored position."
        }
        LikelyBugCause::State => {
            "state is kept in a closure, a field or a static, where checkpoints do not see it; use keyed state. Values \
             also change if a source repeats or skips records, or if they depend on the parallelism."
        }
    }
}

/// Writes `report.html`, and `differences.txt` if there are any. Returns the report's path.
pub(super) fn write(
    folder: &Path,
    judgement: &FaultToleranceVerdict,
    runs: &[Outcome],
    again: &str,
) -> anyhow::Result<PathBuf> {
    let write = |name: &str, text: String| {
        let path = folder.join(name);
        std::fs::write(&path, text).with_context(|| format!("write {}", path.display())).map(|()| path)
    };
    let text = text(judgement, runs);
    let mut lines = text.lines().map(escaped);
    let class = ["valid", "invalid", "unknown"][usize::from(judgement.exit_code())];
    let mut html = format!(
        "<!DOCTYPE html>\n<html><head><meta charset=\"utf-8\"/><title>Tidemill chaos test</title><style>{STYLE}\
         pre{{white-space:pre-wrap}}</style></head><body>\n<h2 class=\"{class}\">{}</h2>\n",
        lines.next().unwrap_or_default()
    );
    if let Some(reasons) = lines.reduce(|all, line| all + "\n" + &line) {
        writeln!(html, "<pre>{reasons}</pre>")?;
    }
    if let FaultToleranceVerdict::Differs(_, differences)
    | FaultToleranceVerdict::Unstable(differences)
    | FaultToleranceVerdict::ByParallelism(differences) = judgement
    {
        let rows = differences.kinds().into_iter().flat_map(|(kind, list)| list.iter().map(move |it| (kind, it)));
        let row =
            |(kind, it): (&str, &Difference)| format!("{kind}, {} instead of {}: {}\n", it.found, it.expected, it.line);
        write("differences.txt", rows.map(row).collect())?;
        html += "<p>All lines are in <a href=\"differences.txt\">differences.txt</a>.</p>\n";
    }
    let longest = runs.iter().map(Outcome::seconds).fold(0.001, f64::max);
    let most = runs.iter().flat_map(|run| &run.growth).map(|(_, lines)| *lines).max().unwrap_or(0).max(1);
    for run in runs {
        writeln!(html, "<h3>{}: {} lines in {:.1} s</h3>", run.name, run.lines.total(), run.seconds())?;
        html += &chart(run, longest, most);
        html += &faults(run);
    }
    writeln!(html, "<h3>Repeat</h3>\n<pre>{}</pre>\n</body></html>", escaped(again))?;
    write("report.html", html)
}

/// Draws a run's lines over time, with its faults shaded. All runs have the same axes.
fn chart(run: &Outcome, seconds: f64, lines: usize) -> String {
    let (width, height) = CHART;
    let x = |at: f64| at / seconds * width;
    let mut svg = Svg::new(width, height + 16.0);
    svg.rect((0.0, 0.0), CHART, "#f4f4f4", "lines over time");
    for (number, fired) in (1..).zip(&run.fired) {
        svg.rect(
            (x(fired.from), 0.0),
            ((x(fired.to) - x(fired.from)).max(2.0), height),
            "#f4b6b6",
            &fired.fault.to_string(),
        );
        svg.text((x(fired.from), height + 13.0), &format!("{number}"));
    }
    let point = |(at, count): &(f64, usize)| (x(*at), height - *count as f64 / lines as f64 * height);
    svg.path(&run.growth.iter().map(point).collect::<Vec<_>>(), "#2a5f9e");
    svg.text((4.0, 12.0), &format!("{lines} lines"));
    svg.text((width - 40.0, height - 4.0), &format!("{seconds:.0} s"));
    svg.finish()
}

fn faults(run: &Outcome) -> String {
    let row = |(number, fired): (u32, &FiredFault)| {
        let (target, evidence) = (escaped(&fired.target), escaped(&fired.evidence));
        format!(
            "<tr><td>{number}</td><td>{:.1}</td><td>{} {target}</td><td>{evidence}</td></tr>\n",
            fired.from, fired.fault
        )
    };
    let rows: String = (1..).zip(&run.fired).map(row).collect();
    if rows.is_empty() {
        return rows;
    }
    format!("<table>\n<tr><th></th><th>at, s</th><th>fault</th><th>proof</th></tr>\n{rows}</table>\n")
}
