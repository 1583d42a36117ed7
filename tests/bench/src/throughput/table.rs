//! Formats benchmark results.

use std::fmt::Write;

use super::run::RunMeasurements;

/// Returns the expected count and digest; `None` if they are not recorded for this workload and size.
pub(super) fn expected(workload: &str, events: u64) -> Option<(u64, &'static str)> {
    match (workload, events) {
        ("w2", 50_000_000) => Some((50_000_000, "b74752d9aab3faa6")),
        ("w2", 20_000_000) => Some((20_000_000, "afb4c94c67531dcd")),
        ("w5", 50_000_000) => Some((407_191, "603876e455967b52")),
        ("w5", 12_000_000) => Some((97_817, "0691c1240e511b18")),
        _ => None,
    }
}

/// Formats the runs as Markdown for the documentation.
pub(super) fn table(runs: &[RunMeasurements]) -> String {
    let mut text = String::new();
    let mut row = |cells: &[&str]| {
        let _ = writeln!(text, "| {} |", cells.join(" | "));
    };
    row(&["workload", "run", "million events per CPU-second", "million events per second", "peak memory, MB"]);
    row(&["---"; 5]);
    for run in runs.iter().filter(|run| run.latencies.is_none()) {
        let form = format!("{}, parallelism {}", run.form, run.parallelism);
        let cpu_rate = format!("{:.2}", run.cpu_rate());
        let rate = format!("{:.2}", run.rate());
        row(&[&run.workload, &form, &cpu_rate, &rate, &format!("{:.0}", run.memory_mb)]);
    }
    if runs.iter().all(|run| run.latencies.is_none()) {
        return text;
    }
    row(&[""]);
    row(&["latency", "p50, ms", "p99, ms", "p99.9, ms", "max, ms"]);
    row(&["---"; 5]);
    for run in runs {
        if let Some(latencies) = run.latencies {
            let cells = latencies.map(|latency| format!("{latency:.3}"));
            let [p50, p99, p999, max] = &cells;
            row(&[&format!("w6, {}, parallelism {}", run.form, run.parallelism), p50, p99, p999, max]);
        }
    }
    text
}

/// Formats the bytes per open window or pair as Markdown, for the loop and for Tidemill.
pub(super) fn memory(rows: &[(&str, f64, f64)]) -> String {
    let head = "| bytes per live key and window | loop | Tidemill |\n| --- | --- | --- |\n".to_owned();
    let lines = rows.iter().map(|(workload, plain, ours)| format!("| {workload} | {plain:.0} | {ours:.0} |\n"));
    (!rows.is_empty()).then_some(head).into_iter().chain(lines).collect()
}
