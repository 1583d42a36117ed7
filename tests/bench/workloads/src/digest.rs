//! A checksum of a run's results that does not depend on their order.

use tidemill::{Counter, Environment, JobExecutionResult, SinkFunction, UserError};

use crate::events::mix;

/// The number of results, and the wrapping sum of their hashes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Digest {
    pub(crate) count: u64,
    pub(crate) sum: u64,
}

impl Digest {
    /// Adds a result with these fields.
    #[inline]
    pub fn add<const N: usize>(&mut self, fields: [u64; N]) {
        self.count += 1;
        self.sum = self.sum.wrapping_add(fields.iter().rfold(0, |hash, field| mix(field ^ hash)));
    }

    /// Adds the results of another worker.
    pub fn merge(&mut self, other: Self) {
        self.count += other.count;
        self.sum = self.sum.wrapping_add(other.sum);
    }

    /// Returns what a job's [`DigestSink`] received; `None` if the job has none.
    pub fn of_job(result: &JobExecutionResult) -> Option<Self> {
        Some(Self { count: result.counter("count")?.cast_unsigned(), sum: result.counter("digest")?.cast_unsigned() })
    }
}

/// Turns a text into a field of a result.
#[inline]
pub fn text_field(text: &str) -> u64 {
    text.bytes().fold(0, |hash: u64, byte| hash.wrapping_mul(31).wrapping_add(u64::from(byte)))
}

/// A sink that reports its digest through the job's counters, wherever its subtasks run.
#[derive(Clone)]
pub struct DigestSink<F> {
    fields: F,
    digest: Digest,
    count: Counter,
    sum: Counter,
}

impl<F> DigestSink<F> {
    /// Creates a sink that digests the `fields` of each record.
    pub fn new(env: &Environment, fields: F) -> Self {
        Self { fields, digest: Digest::default(), count: env.counter("count"), sum: env.counter("digest") }
    }
}

impl<T, F, const N: usize> SinkFunction<T> for DigestSink<F>
where
    F: Fn(T) -> [u64; N] + Clone + Send + Sync + 'static,
{
    #[inline]
    fn write(&mut self, record: T, _time: i64) -> Result<(), UserError> {
        self.digest.add((self.fields)(record));
        Ok(())
    }

    fn finish(&mut self) -> Result<(), UserError> {
        self.count.add(self.digest.count.cast_signed());
        self.sum.add(self.digest.sum.cast_signed());
        Ok(())
    }
}
