//! Conversions of figures.

use std::sync::Arc;

use tidemill_model::id::AttemptNumber;
use tidemill_model::status::{
    CommitFigures, ExecutorFigures, HotKey, InputFigures, JobDefinition, MetricValue, Number, OperatorTime,
    ProcessFigures, SplitFigures, StateFigures, SubtaskFigures, TrendPoint, UnreadSplit, UserMetric, WaitFigures, Work,
};

use super::{Error, all};
use crate::pb;
use crate::pb::user_metric::{Histogram, Value};

/// Converts between two structs whose fields have the same names and types.
macro_rules! alike {
    ($($name:ident { $($field:ident),* })*) => {$(
        impl From<$name> for pb::$name {
            fn from($name { $($field),* }: $name) -> Self {
                Self { $($field),* }
            }
        }

        impl From<pb::$name> for $name {
            fn from(pb::$name { $($field),* }: pb::$name) -> Self {
                Self { $($field),* }
            }
        }
    )*};
}

alike! {
    ProcessFigures { cpu_ms, cpu_ms_per_second, memory_bytes, memory_limit_bytes, limited_bytes, threads }
    Work {
        records_in, records_out, bytes_in, bytes_out, busy_ms, idle_ms, back_pressured_ms, waiting_ms, late_records,
        state_misses, records_written, bad_records
    }
    WaitFigures { input_ms, output_ms, call_ms, loaded_ms, backlog_age_ms, for_watermark, for_clock, for_side_output }
    CommitFigures { age_ms, writing_ms, previous_write_ms, gathering_ms, is_endless }
    TrendPoint {
        at_ms, read_per_second, written_per_second, backlog_records, backlog_splits, watermark_lag_ms, checkpoint_ms,
        checkpoint_bytes, checkpoints_failed, records_read, records_written
    }
    JobDefinition { program, sha256, arguments, options, variables, script }
    StateFigures { memory_bytes, disk_bytes }
    OperatorTime { position, busy_ms }
    InputFigures { source, subtask, watermark, unchanged_ms }
    SplitFigures { name, watermark, silent_ms }
    UnreadSplit { name, backlog_records, unread_ms }
    HotKey { key, subtask, permille }
}

impl From<&ExecutorFigures> for pb::ExecutorFigures {
    fn from(figures: &ExecutorFigures) -> Self {
        let subtasks = figures.subtasks.iter().cloned().map(|(vertex, figures)| pb::executor_figures::Subtask {
            vertex: Some(vertex.into()),
            figures: Some(figures.into()),
        });
        Self { attempt: figures.attempt.0, process: Some(figures.process.into()), subtasks: subtasks.collect() }
    }
}

impl TryFrom<pb::ExecutorFigures> for ExecutorFigures {
    type Error = Error;

    fn try_from(figures: pb::ExecutorFigures) -> Result<Self, Error> {
        let subtasks = figures.subtasks.into_iter().map(|pb::executor_figures::Subtask { vertex, figures }| {
            Ok((vertex.unwrap_or_default().try_into()?, figures.unwrap_or_default().into()))
        });
        Ok(Self {
            attempt: AttemptNumber(figures.attempt),
            process: figures.process.unwrap_or_default().into(),
            subtasks: subtasks.collect::<Result<_, Error>>()?,
        })
    }
}

pub(super) fn shared(
    figures: impl IntoIterator<Item = pb::ExecutorFigures>,
) -> Result<Vec<Arc<ExecutorFigures>>, Error> {
    figures.into_iter().map(|figures| figures.try_into().map(Arc::new)).collect()
}

impl From<SubtaskFigures> for pb::SubtaskFigures {
    fn from(figures: SubtaskFigures) -> Self {
        Self {
            total: Some(figures.total.into()),
            recent: Some(figures.recent.into()),
            operators: all(figures.operators),
            inputs: all(figures.inputs),
            backlog_records: figures.backlog_records,
            backlog_growth_per_minute: figures.backlog_growth_per_minute,
            backlog_splits: figures.backlog_splits,
            slowest_split: figures.slowest_split.map(Into::into),
            unread_split: figures.unread_split.map(Into::into),
            unwritten_bytes: figures.unwritten_bytes,
            state: figures.state.map(Into::into),
            hot_keys: all(figures.hot_keys),
            bad_record: figures.bad_record,
            waits: figures.waits.map(Into::into),
            commits: figures.commits.map(Into::into),
            metrics: all(figures.metrics),
        }
    }
}

impl From<pb::SubtaskFigures> for SubtaskFigures {
    fn from(figures: pb::SubtaskFigures) -> Self {
        Self {
            total: figures.total.unwrap_or_default().into(),
            recent: figures.recent.unwrap_or_default().into(),
            operators: all(figures.operators),
            inputs: all(figures.inputs),
            backlog_records: figures.backlog_records,
            backlog_growth_per_minute: figures.backlog_growth_per_minute,
            backlog_splits: figures.backlog_splits,
            slowest_split: figures.slowest_split.map(Into::into),
            unread_split: figures.unread_split.map(Into::into),
            unwritten_bytes: figures.unwritten_bytes,
            state: figures.state.map(Into::into),
            hot_keys: all(figures.hot_keys),
            bad_record: figures.bad_record,
            waits: figures.waits.map(Into::into),
            commits: figures.commits.map(Into::into),
            metrics: figures.metrics.into_iter().filter_map(metric).collect(),
        }
    }
}

impl From<UserMetric> for pb::UserMetric {
    fn from(UserMetric { name, value }: UserMetric) -> Self {
        let value = match value {
            MetricValue::Counter(count) => Value::Counter(count),
            MetricValue::Gauge(value) => Value::Gauge(value.0),
            MetricValue::Histogram { bounds, counts, sum } => {
                Value::Histogram(Histogram { bounds: bounds.iter().map(|bound| bound.0).collect(), counts, sum: sum.0 })
            }
        };
        Self { name, value: Some(value) }
    }
}

/// Returns `None` for a kind of metric that this release does not know.
fn metric(pb::UserMetric { name, value }: pb::UserMetric) -> Option<UserMetric> {
    let value = match value? {
        Value::Counter(count) => MetricValue::Counter(count),
        Value::Gauge(value) => MetricValue::Gauge(Number(value)),
        Value::Histogram(Histogram { bounds, counts, sum }) => {
            MetricValue::Histogram { bounds: bounds.into_iter().map(Number).collect(), counts, sum: Number(sum) }
        }
    };
    Some(UserMetric { name, value })
}
