//! The figures that executors measure.

use std::ops::{Add, Sub};
use std::time::Duration;

use serde::Serialize;

use crate::id::{AttemptNumber, ExecutionVertexId};

/// Time between two measurements of an executor.
pub const FIGURES_INTERVAL: Duration = Duration::from_secs(2);

/// One measurement of an executor.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ExecutorFigures {
    /// The attempt number of all its subtasks.
    pub attempt: AttemptNumber,
    pub process: ProcessFigures,
    pub subtasks: Vec<(ExecutionVertexId, SubtaskFigures)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ProcessFigures {
    /// Processor time since the start.
    pub cpu_ms: u64,
    /// Recent processor time per second: 1,000 for each busy core.
    pub cpu_ms_per_second: u64,
    /// Resident memory.
    pub memory_bytes: u64,
    /// The memory at which the process is ended; `None` without a limit, and from task managers of earlier releases.
    pub memory_limit_bytes: Option<u64>,
    /// The memory that counts towards that limit, which leaves out mapped files; `None` from earlier releases.
    pub limited_bytes: Option<u64>,
    pub threads: u64,
}

/// The figures of one attempt.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SubtaskFigures {
    /// The work since the attempt's start.
    pub total: Work,
    /// The work of about the last ten seconds.
    pub recent: Work,
    /// The operators in which recent samples found the subtask, the busiest first.
    pub operators: Vec<OperatorTime>,
    /// The inputs that have event time and have not ended.
    pub inputs: Vec<InputFigures>,
    /// Records that wait in a source's system; `None` unless the source knows their number.
    pub backlog_records: Option<u64>,
    /// How fast a source's backlog has grown lately, or shrunk if negative; `None` until it was counted twice.
    pub backlog_growth_per_minute: Option<i64>,
    /// A source's assigned splits with unread records; `None` without splits.
    pub backlog_splits: Option<u64>,
    /// The active split with the lowest watermark; `None` unless the source has event time.
    pub slowest_split: Option<SplitFigures>,
    /// The split whose backlog has gone unread for the longest time; `None` if no split has such a backlog.
    pub unread_split: Option<UnreadSplit>,
    /// Bytes that a sink holds for its destination; `None` unless it writes in the background.
    pub unwritten_bytes: Option<u64>,
    /// `None` unless the subtask has a keyed operator.
    pub state: Option<StateFigures>,
    /// The most frequent keys that the subtask sends.
    pub hot_keys: Vec<HotKey>,
    /// The job's own counters, gauges and histograms.
    pub metrics: Vec<UserMetric>,
    /// Why a recent record was skipped, or a value was read as NULL; `None` if that has not happened.
    pub bad_record: Option<String>,
    /// `None` from a program or a task manager of an earlier release.
    pub waits: Option<WaitFigures>,
    /// `None` unless the subtask has a sink that commits its output.
    pub commits: Option<CommitFigures>,
}

impl SubtaskFigures {
    /// Tells whether the backlog may have grown unseen, because the source is held up.
    #[must_use]
    pub fn has_old_backlog(&self) -> bool {
        const AGE_MAX_MS: u64 = 10_000;
        self.backlog_records.is_some() && self.waits.is_some_and(|waits| waits.backlog_age_ms > AGE_MAX_MS)
    }
}

/// How long a subtask has been without progress, and what its results wait for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct WaitFigures {
    /// Time since the last record came in, or since the start.
    pub input_ms: u64,
    /// Time since the last record went out, or since the start.
    pub output_ms: u64,
    /// Time for which one call of an operator's function has not returned.
    pub call_ms: u64,
    /// Time since the subtask was last idle for half of its recent time.
    pub loaded_ms: u64,
    /// Time for which a source has been too occupied to renew the figures of its backlog.
    pub backlog_age_ms: u64,
    /// Whether windows or timers wait for the watermark.
    pub for_watermark: bool,
    /// Whether windows or timers wait for the machine's clock.
    pub for_clock: bool,
    /// Whether all input comes from side outputs, which may rightly stay empty.
    pub for_side_output: bool,
}

/// How a sink makes its output visible.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct CommitFigures {
    /// Time since the destination last took output; `None` before the first commit.
    pub age_ms: Option<u64>,
    /// Time for which the destination has not answered the current write.
    pub writing_ms: u64,
    /// Time that the last completed write took.
    pub previous_write_ms: u64,
    /// The longest time for which the sink gathers output; `None` if it commits only at the job's end.
    pub gathering_ms: Option<u64>,
    /// Whether the job has a source without an end.
    pub is_endless: bool,
}

/// Where a keyed operator's state is. A chain has at most one such operator, and a sorter before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct StateFigures {
    /// An estimate, which includes timers and RocksDB's caches.
    pub memory_bytes: u64,
    /// Spilled state and RocksDB's files on the local disk.
    pub disk_bytes: u64,
}

/// What a subtask did in a period. Busy, idle and back-pressured time add up to that period.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Work {
    /// Records received, or read by a source.
    pub records_in: u64,
    /// Records sent, or taken by a sink.
    pub records_out: u64,
    /// Bytes received from other subtasks. Within a process, they are estimated from samples.
    pub bytes_in: u64,
    /// Bytes sent to other subtasks, likewise.
    pub bytes_out: u64,
    pub busy_ms: u64,
    /// Time without input.
    pub idle_ms: u64,
    /// Time without room for output.
    pub back_pressured_ms: u64,
    /// The part of the busy time in which a sink or an async operator waited for another system.
    pub waiting_ms: u64,
    /// Records that were dropped for being late.
    pub late_records: u64,
    /// Records that went to disk to join their state, and keys that were looked up in RocksDB.
    pub state_misses: u64,
    /// The part of `records_out` that a sink has taken.
    pub records_written: u64,
    /// Records that were skipped for an error, and values that were read as NULL for one.
    pub bad_records: u64,
}

impl Work {
    #[must_use]
    pub fn period_ms(&self) -> u64 {
        self.busy_ms.saturating_add(self.idle_ms).saturating_add(self.back_pressured_ms)
    }

    /// Turns one of this period's amounts into a rate. For a time, 1,000 means all the time.
    #[must_use]
    pub fn per_second(&self, amount: u64) -> f64 {
        amount as f64 * 1000.0 / self.period_ms().max(1) as f64
    }

    fn combine(self, other: Self, both: fn(u64, u64) -> u64) -> Self {
        Self {
            records_in: both(self.records_in, other.records_in),
            records_out: both(self.records_out, other.records_out),
            bytes_in: both(self.bytes_in, other.bytes_in),
            bytes_out: both(self.bytes_out, other.bytes_out),
            busy_ms: both(self.busy_ms, other.busy_ms),
            idle_ms: both(self.idle_ms, other.idle_ms),
            back_pressured_ms: both(self.back_pressured_ms, other.back_pressured_ms),
            waiting_ms: both(self.waiting_ms, other.waiting_ms),
            late_records: both(self.late_records, other.late_records),
            state_misses: both(self.state_misses, other.state_misses),
            records_written: both(self.records_written, other.records_written),
            bad_records: both(self.bad_records, other.bad_records),
        }
    }
}

impl Add for Work {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        self.combine(other, u64::saturating_add)
    }
}

impl Sub for Work {
    type Output = Self;

    fn sub(self, earlier: Self) -> Self {
        self.combine(earlier, u64::saturating_sub)
    }
}

/// The recent time in one operator's functions, estimated from five samples a second.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct OperatorTime {
    /// The operator's place in its chain, from 0.
    pub position: u32,
    pub busy_ms: u64,
}

/// The event time of one input edge.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct InputFigures {
    /// The producing vertex.
    pub source: u32,
    /// The producing subtask with the lowest watermark.
    pub subtask: u32,
    /// Milliseconds since the epoch; `None` before the first watermark.
    pub watermark: Option<i64>,
    /// Time for which the watermark has not advanced.
    pub unchanged_ms: u64,
}

/// The event time of one split.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SplitFigures {
    pub name: String,
    /// Milliseconds since the epoch; `None` before the first watermark.
    pub watermark: Option<i64>,
    /// Time since the split's last record.
    pub silent_ms: u64,
}

/// A split that gives no records, although some wait.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct UnreadSplit {
    pub name: String,
    pub backlog_records: u64,
    pub unread_ms: u64,
}

/// A key that many of a subtask's recent records have.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct HotKey {
    pub key: String,
    /// The consuming subtask that owns the key.
    pub subtask: u32,
    /// The key's share of the records, estimated from samples.
    pub permille: u32,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct UserMetric {
    pub name: String,
    pub value: MetricValue,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum MetricValue {
    Counter(i64),
    Gauge(Number),
    Histogram {
        /// Each bucket's upper bound, in ascending order.
        bounds: Vec<Number>,
        /// Each bucket's own count. A further last count has the values above all bounds.
        counts: Vec<u64>,
        sum: Number,
    },
}

impl MetricValue {
    /// Adds another subtask's value of the same metric.
    pub fn add(&mut self, other: &Self) {
        match (self, other) {
            (Self::Counter(own), Self::Counter(other)) => *own = own.wrapping_add(*other),
            (Self::Gauge(own), Self::Gauge(other)) => own.0 += other.0,
            (Self::Histogram { counts, sum, .. }, Self::Histogram { counts: others, sum: other, .. }) => {
                counts.iter_mut().zip(others).for_each(|(own, other)| *own = own.saturating_add(*other));
                sum.0 += other.0;
            }
            (Self::Counter(_) | Self::Gauge(_) | Self::Histogram { .. }, _) => {}
        }
    }
}

/// A float that equals itself, even if it is NaN.
#[derive(Debug, Clone, Copy, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Number(pub f64);

impl PartialEq for Number {
    fn eq(&self, other: &Self) -> bool {
        self.0.to_bits() == other.0.to_bits()
    }
}

impl Eq for Number {}
