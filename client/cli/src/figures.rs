//! A job's figures as text.

use tidemill_model::job_graph::JobVertex;
use tidemill_model::status::{JobDetails, MetricValue, VertexFigures};

use super::text::{size, table};

fn by_vertex(job: &JobDetails) -> Vec<(&JobVertex, Option<VertexFigures>, Option<u64>)> {
    let groups = job.attempts_by_vertex();
    let vertices = job.graph.vertices.iter().map(|vertex| {
        let attempts = &groups[&vertex.id];
        let state = attempts.iter().filter_map(|attempt| attempt.state_bytes).reduce(u64::saturating_add);
        (vertex, VertexFigures::of(attempts.iter().filter_map(|attempt| attempt.figures.as_ref())), state)
    });
    vertices.collect()
}

/// Formats a rate with about three digits.
pub(super) fn rate(per_second: f64) -> String {
    match per_second {
        1e6.. => format!("{:.1} M", per_second / 1e6),
        1e4.. => format!("{:.0} k", per_second / 1e3),
        10.0.. => format!("{per_second:.0}"),
        _ => format!("{per_second:.1}"),
    }
}

pub(super) fn percent(ms_per_second: f64) -> String {
    format!("{:.0} %", ms_per_second / 10.0)
}

fn amount(count: u64, unit: &str) -> String {
    format!("{count} {unit}{}", if count == 1 { "" } else { "s" })
}

fn metric(value: &MetricValue) -> String {
    match value {
        MetricValue::Counter(count) => count.to_string(),
        MetricValue::Gauge(value) => value.0.to_string(),
        MetricValue::Histogram { counts, sum, .. } => {
            let count: u64 = counts.iter().sum();
            format!("{count} values, mean {:.3}", sum.0 / count.max(1) as f64)
        }
    }
}

/// Returns the tables of vertices, executors and users' metrics; none for a job that does not run.
pub(super) fn tables(job: &JobDetails) -> String {
    if job.status.is_terminal() || job.attempts.is_empty() {
        return String::new();
    }
    if job.executors.is_empty() {
        return "No figures yet. They take a few seconds.\n\n".to_owned();
    }
    let vertices = by_vertex(job);
    let groups = job.attempts_by_vertex();
    let rows = vertices.iter().map(|(vertex, figures, state)| {
        let is_old =
            groups[&vertex.id].iter().filter_map(|attempt| attempt.figures.as_ref()).any(|it| it.has_old_backlog());
        let bound = if is_old { " or more" } else { "" };
        let cells = figures.as_ref().map_or(Default::default(), |it| {
            let backlog = it.backlog_records.map(|records| amount(records, "record") + bound);
            let splits = || it.backlog_splits.map(|splits| amount(splits, "split"));
            [
                Some(rate(it.records_in_per_second)),
                Some(rate(it.records_out_per_second)),
                Some(percent(it.busy_ms_per_second.most)),
                Some(percent(it.back_pressured_ms_per_second.most)),
                Some(it.total.late_records.to_string()),
                backlog.or_else(splits).or_else(|| it.unwritten_bytes.map(size)),
            ]
        });
        let cells = cells.into_iter().chain([state.map(size), Some(vertex.name())]);
        cells.map(|cell| cell.unwrap_or_else(|| "-".to_owned())).collect()
    });
    let mut text =
        table(&["IN/S", "OUT/S", "BUSY", "BACK-PRESSURED", "LATE", "BACKLOG", "STATE", "VERTEX"], rows) + "\n";
    text += &state_table(&vertices);
    let executors = job.executors.iter().map(|it| {
        let process = it.process;
        let cpu = percent(process.cpu_ms_per_second as f64);
        vec![
            it.task_manager.to_string(),
            it.attempt.to_string(),
            cpu,
            size(process.memory_bytes),
            process.threads.to_string(),
        ]
    });
    text += &(table(&["EXECUTOR ON", "ATTEMPT", "CPU", "MEMORY", "THREADS"], executors) + "\n");
    let metrics = vertices.iter().flat_map(|(vertex, figures, _)| {
        figures.iter().flat_map(|it| &it.metrics).map(|it| vec![it.name.clone(), metric(&it.value), vertex.name()])
    });
    let metrics: Vec<_> = metrics.collect();
    if metrics.is_empty() { text } else { text + &table(&["METRIC", "VALUE", "VERTEX"], metrics.into_iter()) + "\n" }
}

/// Returns the table of keyed operators, each of which begins a vertex; none if the job has no such operator.
fn state_table(vertices: &[(&JobVertex, Option<VertexFigures>, Option<u64>)]) -> String {
    let rows = vertices.iter().filter_map(|(vertex, figures, _)| {
        let figures = figures.as_ref()?;
        let operator = vertex.step_at(0)?.to_owned();
        let (state, misses) = (figures.state?, rate(figures.state_misses_per_second));
        Some(vec![
            size(state.memory_bytes),
            size(state.disk_bytes),
            misses,
            figures.total.state_misses.to_string(),
            operator,
        ])
    });
    let (rows, headings): (Vec<_>, _) = (rows.collect(), ["IN MEMORY", "ON DISK", "MISSES/S", "MISSES", "STATE OF"]);
    if rows.is_empty() { String::new() } else { table(&headings, rows.into_iter()) + "\n" }
}
