//! Notices and warnings printed to standard error before and after a job.

use tidemill_dataflow::flow::Flow;
use tidemill_model::id::JobId;
use tidemill_model::job::{HistoryEntry, JobSettings};
use tidemill_model::visible::visible_lines;

/// Prints a message about a job, escaping control characters in user-supplied text.
pub(crate) fn tell(job: JobId, news: &str) {
    eprintln!("job {job}: {}", visible_lines(news));
}

/// Formats a restart notice with the latest failure cause.
pub(crate) fn restarted(history: &[HistoryEntry]) -> String {
    let cause = history.iter().rev().find_map(|entry| entry.cause.as_ref());
    let cause = cause.map_or_else(String::new, |cause| format!(" after a failure: {cause}"));
    format!("is restarted{cause}")
}

/// Returns a warning if checkpointing is enabled in `wanted` but disabled in `runs`.
pub(crate) fn dropped_checkpoints(name: &str, wanted: &JobSettings, runs: &JobSettings) -> Option<String> {
    let dropped = wanted.checkpointing.is_some() && runs.checkpointing.is_none();
    dropped.then(|| {
        format!(
            "warning: job {name:?} takes no checkpoints, although execution.checkpointing.interval is set: bounded \
             input runs in batch mode; set execution.runtime-mode=streaming"
        )
    })
}

/// Returns a warning if a source's system never learns what the job has read.
pub(crate) fn unconfirmed_input(name: &str, flow: &Flow, runs: &JobSettings) -> Option<String> {
    (flow.confirms_positions() && runs.checkpointing.is_none()).then(|| {
        format!(
            "warning: job {name:?} takes no checkpoints, so it commits no offsets or replication slot positions, \
             and its next run reads the same records; set execution.checkpointing.interval and \
             execution.runtime-mode=streaming"
        )
    })
}

/// Returns a warning if an unbounded job has file sinks that publish only when the job finishes.
pub(crate) fn unseen_output(name: &str, flow: &Flow) -> Option<String> {
    let sinks: Vec<String> =
        flow.unseen_outputs().map(|(sink, path)| format!("{sink:?} ({})", path.display())).collect();
    (!sinks.is_empty()).then(|| {
        format!(
            "warning: job {name:?} is unbounded, but these sinks publish only at its end: {}; to see output while the \
             job runs, add .rolling(bytes, interval) to each",
            sinks.join(", ")
        )
    })
}

#[cfg(test)]
mod tests {
    use tidemill_dataflow::files::sink::FileSink;
    use tidemill_dataflow::files::sink::staged::StagedOutput;
    use tidemill_dataflow::flow::FlowBuilder;
    use tidemill_dataflow::format::TextFormat;
    use tidemill_dataflow::source::{FromSource, SequenceSource};
    use tidemill_dataflow::support::counter::Counters;
    use tidemill_model::config::{Configuration, Scope};
    use tidemill_model::job::RuntimeMode;

    use super::*;

    #[test]
    fn batch_job_with_a_checkpoint_interval_gets_a_warning() {
        let pairs = ["execution.checkpointing.interval=1 s", "execution.checkpointing.dir=/checkpoints"];
        let wanted = Configuration::parse(Scope::Job, [], &pairs.map(str::to_owned)).unwrap().job_settings();
        let batch = JobSettings { checkpointing: None, ..wanted.clone() };
        let warning = dropped_checkpoints("count", &wanted, &batch).unwrap();
        assert!(warning.contains("execution.runtime-mode=streaming"), "{warning}");
        assert_eq!(dropped_checkpoints("count", &wanted, &wanted), None);
        assert_eq!(dropped_checkpoints("count", &batch, &batch), None, "checkpoints were not requested");
    }

    #[test]
    fn unbounded_job_with_a_non_rolling_file_sink_gets_a_warning() {
        let output = |endless| {
            let mut builder = FlowBuilder::new(Counters::default());
            let vertex = builder.add_vertex(1);
            let sink = builder.add_operator(vertex, "Sink: text", Vec::new());
            let output = builder.add_output(StagedOutput { path: "/out".into(), overwrite: false }, vertex);
            if endless {
                builder.mark_unbounded(sink);
            }
            let numbers = FromSource::new(SequenceSource::new(0, None, None));
            builder.end_in_sink(vertex, numbers, FileSink::new(output, TextFormat, sink));
            unseen_output("watch", &builder.build(RuntimeMode::Automatic).unwrap())
        };
        assert!(output(true).is_some_and(|warning| warning.contains("\"Sink: text\" (/out); to see output")));
        assert_eq!(output(false), None);
    }
}
