//! Asynchronous user functions with their capacity, timeout and retries.

use std::future::{Future, poll_fn};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use crate::engine::pending::OutputOrder;
use crate::record::Data;
use crate::user_error::{UserError, panic_message};

/// Maximum pending calls per subtask. Space for their results is preallocated.
const CAPACITY_MAX: usize = 64 * 1024;

/// Options for asynchronous calls.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AsyncOptions {
    order: OutputOrder,
    capacity: usize,
    timeout: Option<Duration>,
    retries: u32,
    first_delay: Duration,
    longest_delay: Duration,
}

impl AsyncOptions {
    /// Emits results in input order. Per subtask, at most `capacity` (1 to 65536) calls are running or waiting for an
    /// earlier call.
    #[must_use]
    pub fn ordered(capacity: usize) -> Self {
        Self::new(OutputOrder::Ordered, capacity)
    }

    /// Emits results as calls complete, but never reorders them across a watermark. At most `capacity` (1 to 65536)
    /// calls run per subtask.
    #[must_use]
    pub fn unordered(capacity: usize) -> Self {
        Self::new(OutputOrder::Unordered, capacity)
    }

    fn new(order: OutputOrder, capacity: usize) -> Self {
        let capacity = capacity.clamp(1, CAPACITY_MAX);
        Self { order, capacity, timeout: None, retries: 0, first_delay: Duration::ZERO, longest_delay: Duration::ZERO }
    }

    /// Fails a call that has no result after `timeout`, including all retries.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout: Some(timeout), ..self }
    }

    /// Retries a failed call up to `retries` times. The delay starts at `first_delay` and doubles up to
    /// `longest_delay`.
    #[must_use]
    pub fn with_retries(self, retries: u32, first_delay: Duration, longest_delay: Duration) -> Self {
        Self { retries, first_delay, longest_delay: longest_delay.max(first_delay), ..self }
    }

    pub(crate) fn order(&self) -> OutputOrder {
        self.order
    }

    pub(crate) fn capacity(&self) -> usize {
        self.capacity
    }

    fn delay(&self, retry: u32) -> Duration {
        self.first_delay.saturating_mul(2u32.saturating_pow(retry)).min(self.longest_delay)
    }
}

pub(crate) enum AsyncOutcome<I> {
    Done(I),
    /// The call failed and has no retries left.
    Failed(UserError),
    /// The call exceeded this timeout.
    TimedOut(Duration),
    Panicked(String),
}

/// Produces the fallback results for a record whose call timed out.
type OnTimeout<T, I> = Box<dyn Fn(T) -> Result<I, UserError> + Send + Sync>;

/// An asynchronous function with its options.
pub struct AsyncCall<T, F, I> {
    function: F,
    on_timeout: Option<OnTimeout<T, I>>,
    options: AsyncOptions,
}

impl<T, F, I> AsyncCall<T, F, I> {
    /// Wraps `function`. By default, a call that times out fails.
    pub fn new(function: F, options: AsyncOptions) -> Self {
        Self { function, on_timeout: None, options }
    }

    /// Sets a function that produces the results for a record whose call timed out.
    #[must_use]
    pub fn or_else(self, on_timeout: impl Fn(T) -> Result<I, UserError> + Send + Sync + 'static) -> Self {
        Self { on_timeout: Some(Box::new(on_timeout)), ..self }
    }

    /// Returns the call options.
    #[must_use]
    pub fn options(&self) -> &AsyncOptions {
        &self.options
    }
}

impl<T: Data, F, A, I> AsyncCall<T, F, I>
where
    F: Fn(T) -> A + Send + Sync,
    A: Future<Output = Result<I, UserError>> + Send,
{
    /// Runs one call, including retries and timeout.
    pub(crate) async fn run(&self, record: T) -> AsyncOutcome<I> {
        let mut future = pin!(self.limited(record));
        // Report panics as outcomes. Otherwise the task would wait forever for the result.
        let caught = poll_fn(|context| match catch_unwind(AssertUnwindSafe(|| future.as_mut().poll(context))) {
            Ok(Poll::Pending) => Poll::Pending,
            Ok(Poll::Ready(outcome)) => Poll::Ready(outcome),
            Err(panic) => Poll::Ready(AsyncOutcome::Panicked(panic_message(panic.as_ref()))),
        });
        caught.await
    }

    async fn limited(&self, record: T) -> AsyncOutcome<I> {
        let Some(limit) = self.options.timeout else { return self.repeated(record).await };
        let kept = self.on_timeout.as_ref().map(|on_timeout| (on_timeout, record.clone()));
        match (tokio::time::timeout(limit, self.repeated(record)).await, kept) {
            (Ok(outcome), _) => outcome,
            (Err(_), None) => AsyncOutcome::TimedOut(limit),
            (Err(_), Some((on_timeout, record))) => match on_timeout(record) {
                Ok(results) => AsyncOutcome::Done(results),
                Err(error) => AsyncOutcome::Failed(error),
            },
        }
    }

    async fn repeated(&self, record: T) -> AsyncOutcome<I> {
        for retry in 0..self.options.retries {
            if let Ok(results) = (self.function)(record.clone()).await {
                return AsyncOutcome::Done(results);
            }
            tokio::time::sleep(self.options.delay(retry)).await;
        }
        match (self.function)(record).await {
            Ok(results) => AsyncOutcome::Done(results),
            Err(error) => AsyncOutcome::Failed(error),
        }
    }
}
