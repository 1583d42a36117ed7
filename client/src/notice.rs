//! Notices and warnings printed to standard error before and after a job.

use std::pin::pin;
use std::time::Duration;

use tidemill_dataflow::engine::snapshot::StateId;
use tidemill_dataflow::files::sink::ROLLING_RESTARTS;
use tidemill_dataflow::files::source::LINES_NOT_UTF_8;
use tidemill_dataflow::flow::Flow;
use tidemill_dataflow::function::{
    LATE_RECORDS_DROPPED, LATE_VERSIONS, TIMERS_AFTER_END, UNPAIRED_RECORDS, UNREAD_RECORDS_DROPPED,
};
use tidemill_dataflow::source::{COLLECTIONS_DIFFER, SPLITS_UNREAD};
use tidemill_dataflow::support::future_limit::FUTURE_RECORDS;
use tidemill_model::execution::Accumulators;
use tidemill_model::facts::REPEATED_PARTS;
use tidemill_model::id::JobId;
use tidemill_model::job::{HistoryEntry, JobSettings};
use tidemill_model::visible::visible_lines;

use crate::job_client::{Error, JobClient};

/// Delay before reporting a slow leader search. A killed leader is replaced much sooner.
const SILENCE_MAX: Duration = Duration::from_secs(2);

/// Prints a message about a job, escaping control characters in user-supplied text.
pub(crate) fn tell(job: JobId, news: &str) {
    eprintln!("job {job}: {}", visible_lines(news));
}

/// Waits for a leader and prints a notice if the search is slow.
///
/// # Errors
/// No leader is found within the client's timeout.
pub(crate) async fn find_leader(client: &JobClient) -> Result<crate::job_client::ClusterStatus, Error> {
    let mut search = pin!(client.leader_status());
    match tokio::time::timeout(SILENCE_MAX, &mut search).await {
        Ok(found) => found,
        Err(_) => {
            eprintln!("looking for a leader at {}", client.coordinators().join(", "));
            let impatient = client.clone().with_timeout(Duration::ZERO);
            tokio::select! {
                biased;
                found = &mut search => return found,
                Err(error) = impatient.leader_status() => eprintln!("{error}; trying again until client.timeout has passed"),
            }
            search.await
        }
    }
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

/// Returns the warning that a job does not take a state from its savepoint.
pub(crate) fn discarded_state(state: &StateId) -> String {
    format!(
        "warning: the job discards the savepoint's state {:?} of operator {:?}, because the program does not ask for it; \
         to retain it, restore the state's name and the kind of operator, and start from the savepoint again",
        state.name, state.operator
    )
}

/// Returns warnings about input that a finished job dropped or altered.
pub(crate) fn losses(name: &str, counted: &Accumulators) -> impl Iterator<Item = String> {
    dropped_records(name, counted)
        .into_iter()
        .chain(replaced_bytes(name, counted))
        .chain(unread_records(name, counted))
        .chain(late_versions(name, counted))
        .chain(unfired_timers(name, counted))
        .chain(repeated_parts(name, counted))
        .chain(unread_splits(name, counted))
        .chain(unpaired_records(name, counted))
        .chain(other_collections(name, counted))
        .chain(future_records(name, counted))
        .chain(accepted_losses(name, counted))
}

/// The names of the counters that draw a warning at a job's end, because they count what its output lacks.
pub mod loss_counters {
    /// Lines, messages and values that could not be read.
    pub const PARSE_ERRORS: &str = "parse-errors-ignored";
    /// Rows that a sink would not take.
    pub const REFUSED_ROWS: &str = "refused-rows-skipped";
    /// Rows that went to a table for errors.
    pub const DIVERTED_ROWS: &str = "rows-diverted";
    /// Offsets that a log deleted before they were read.
    pub const DELETED_OFFSETS: &str = "deleted-offsets-skipped";
    /// Rows that reached a join in event time after the watermark.
    pub const LATE_JOINED_ROWS: &str = "late-rows-joined";
}

/// Returns warnings about the losses that a job's options have let pass.
fn accepted_losses(name: &str, counted: &Accumulators) -> Vec<String> {
    let losses = [
        (
            loss_counters::PARSE_ERRORS,
            "ignored",
            "bad lines, messages or values; a table for errors can take them instead",
        ),
        (loss_counters::REFUSED_ROWS, "skipped", "rows that a sink refused"),
        (loss_counters::DIVERTED_ROWS, "diverted", "rows to its table for errors"),
        (loss_counters::DELETED_OFFSETS, "skipped", "offsets that were deleted unread; lengthen the topic's retention"),
        (
            loss_counters::LATE_JOINED_ROWS,
            "joined",
            "late rows, which may have missed partners; lengthen the interval in their table's WATERMARK clause",
        ),
    ];
    let warning = |(counter, verb, loss): (&str, &str, &str)| {
        let count = counted.get(counter).filter(|count| **count > 0)?;
        Some(format!("warning: job {name:?} has {verb} {count} {loss}"))
    };
    losses.into_iter().filter_map(warning).collect()
}

/// Returns a warning if records lay beyond the job's limit on event times.
fn future_records(name: &str, counted: &Accumulators) -> Option<String> {
    let records = counted.get(FUTURE_RECORDS).filter(|count| **count > 0)?;
    Some(format!(
        "warning: job {name:?} has read {records} records whose times lay beyond pipeline.event-time.future-limit; they \
         are in windows of their own times, so check the clocks and units of their producers"
    ))
}

/// Returns a warning if executors have built other collections than the submitted ones.
fn other_collections(name: &str, counted: &Accumulators) -> Option<String> {
    let subtasks = counted.get(COLLECTIONS_DIFFER).filter(|count| **count > 0)?;
    Some(format!(
        "warning: in job {name:?}, {subtasks} subtasks of from_collection had other records, or another order, than at \
         the submission, so records may be missing or doubled; build the collection in env.compute_once()"
    ))
}

/// Returns a warning if a drain has ended sources that had a backlog.
fn unread_splits(name: &str, counted: &Accumulators) -> Option<String> {
    let splits = counted.get(SPLITS_UNREAD).filter(|count| **count > 0)?;
    Some(format!(
        "warning: job {name:?} was drained with unread records in {splits} files or partitions, so its last windows and \
         joins lack them; drain a job only when it has caught up, or stop it with a savepoint"
    ))
}

/// Returns a warning if `join_once` has discarded records.
fn unpaired_records(name: &str, counted: &Accumulators) -> Option<String> {
    let records = counted.get(UNPAIRED_RECORDS).filter(|count| **count > 0)?;
    Some(format!(
        "warning: job {name:?} has discarded {records} records that found no partner in join_once; where a key repeats, \
         its later pairs are shifted, so join by a unique key or use an outer interval join"
    ))
}

fn repeated_parts(name: &str, counted: &Accumulators) -> Option<String> {
    counted.get(ROLLING_RESTARTS).filter(|count| **count > 0)?;
    Some(format!("warning: job {name:?} has restarted, so its files may have doubled records: {REPEATED_PARTS}"))
}

/// Returns a warning if timers were set too late to fire.
fn unfired_timers(name: &str, counted: &Accumulators) -> Option<String> {
    let timers = counted.get(TIMERS_AFTER_END).filter(|count| **count > 0)?;
    Some(format!(
        "warning: job {name:?} has not fired {timers} timers that were set after the end of input; a timer that repeats \
         itself ends this way, and any other must be set earlier"
    ))
}

/// Returns a warning if a join has used outdated versions.
fn late_versions(name: &str, counted: &Accumulators) -> Option<String> {
    let late = counted.get(LATE_VERSIONS).filter(|count| **count > 0)?;
    Some(format!(
        "warning: job {name:?} received {late} late records on the versioned input of join_as_of, so the join may \
         have used outdated versions; allow for more disorder in that input (SQL: its WATERMARK clause; Rust: its \
         WatermarkStrategy)"
    ))
}

/// Returns a warning if the job emitted to side outputs that it does not read.
fn unread_records(name: &str, counted: &Accumulators) -> Option<String> {
    let unread = counted.get(UNREAD_RECORDS_DROPPED).filter(|count| **count > 0)?;
    Some(format!(
        "warning: job {name:?} has discarded {unread} records of side outputs that it does not read; call side_output() \
         with the same tag on the operator's stream, and end that in a sink"
    ))
}

/// Returns a warning if the job dropped late records.
fn dropped_records(name: &str, counted: &Accumulators) -> Option<String> {
    let dropped = counted.get(LATE_RECORDS_DROPPED).filter(|count| **count > 0)?;
    Some(format!(
        "warning: job {name:?} dropped {dropped} late records: watermarks had passed their times; if a timestamp lay \
         far in the future, set pipeline.event-time.future-limit; otherwise allow for more disorder (SQL: a longer \
         interval in the table's WATERMARK clause; Rust: the WatermarkStrategy, or a side output for late records)"
    ))
}

/// Returns a warning if the job read invalid UTF-8.
fn replaced_bytes(name: &str, counted: &Accumulators) -> Option<String> {
    let lines = counted.get(LINES_NOT_UTF_8).filter(|count| **count > 0)?;
    Some(format!(
        "warning: job {name:?} has read {lines} lines with invalid UTF-8, and replaced those bytes with U+FFFD; if \
         the files are in another encoding, name it: Files::new(path).encoding(\"windows-1252\")"
    ))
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
    fn warning_counts_dropped_late_records() {
        let counted = |count| Accumulators::from([(LATE_RECORDS_DROPPED.to_owned(), count), ("seen".to_owned(), 9)]);
        let warning = dropped_records("totals", &counted(7)).unwrap();
        assert!(warning.contains("\"totals\" dropped 7 late records"), "{warning}");
        assert_eq!(dropped_records("totals", &counted(0)), None);
        assert_eq!(dropped_records("totals", &Accumulators::new()), None);
    }

    #[test]
    fn late_records_warning_has_remedies_for_sql_and_future_times() {
        let warning = dropped_records("totals", &Accumulators::from([(LATE_RECORDS_DROPPED.to_owned(), 1)])).unwrap();
        assert!(warning.contains(tidemill_model::config::PIPELINE_FUTURE_LIMIT.key()), "{warning}");
        assert!(warning.contains("WATERMARK clause"), "{warning}");
    }

    #[test]
    fn warning_counts_lines_with_invalid_utf8() {
        let counted = |count| Accumulators::from([(LINES_NOT_UTF_8.to_owned(), count)]);
        let warning = replaced_bytes("words", &counted(3)).unwrap();
        assert!(warning.contains("\"words\" has read 3 lines with invalid UTF-8"), "{warning}");
        assert_eq!(replaced_bytes("words", &counted(0)), None);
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

    #[test]
    fn restarted_rolling_sink_draws_a_warning() {
        let warning = |count| repeated_parts("copy", &Accumulators::from([(ROLLING_RESTARTS.to_owned(), count)]));
        assert!(warning(1).unwrap().contains("doubled records"));
        assert_eq!(warning(0), None);
    }
}
