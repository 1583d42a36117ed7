//! The fused form of a chain: each operator pushes into the next, and the compiler inlines them into one loop.

use std::cell::RefCell;

use serde::Serialize;

use crate::operator_name::OperatorName;
use crate::record::{Batch, ControlElement, NO_TIME, Timestamp};
use crate::record_text::record_text;

/// The task was stopped, by a cancellation or a failure; its [`TaskContext`](crate::task::TaskContext)
/// keeps the reason.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TaskStopped;

/// Consumes records with their event times, interleaved with control events.
///
/// # To ensure correctness
///
/// - A control event is forwarded after all output of the preceding records.
/// - Nothing is pushed after `ControlElement::EndOfInput`.
pub trait Push<T> {
    /// Processes one record. `time` is [`NO_TIME`] if the record has no event time.
    ///
    /// # Errors
    /// The task was stopped. The caller must return immediately.
    fn push(&mut self, record: T, time: Timestamp) -> Result<(), TaskStopped>;

    /// Processes a batch. The caller discards what remains in it.
    #[inline]
    fn push_batch(&mut self, batch: &mut Batch<T>) -> Result<(), TaskStopped>
    where
        T: Clone,
    {
        let (mut records, times) = batch.take();
        if times.is_empty() {
            return records.try_for_each(|record| self.push(record, NO_TIME));
        }
        records.zip(times).try_for_each(|(record, time)| self.push(record, *time))
    }

    /// Handles a control event.
    fn control(&mut self, control: ControlElement) -> Result<(), TaskStopped>;

    /// Sends partially filled batches. Called when the task temporarily runs out of input.
    fn flush(&mut self) -> Result<(), TaskStopped>;
}

/// The operator and record that caused a panic in user code.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PanicOrigin {
    pub(crate) operator: String,
    /// The record as text; `None` if it is unavailable.
    pub(crate) record: Option<String>,
}

thread_local! {
    /// The attribution of this thread's current panic.
    static BLAMED: RefCell<Option<PanicOrigin>> = const { RefCell::new(None) };
}

thread_local! {
    /// The text of the record that the panicking code consumed.
    static SHOWN: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Attributes the current panic, unless an inner guard already has.
#[cold]
fn set_blamed(operator: &OperatorName, record: impl FnOnce() -> Option<String>) {
    if BLAMED.with(|blamed| blamed.borrow().is_none()) {
        let record = record().or_else(|| SHOWN.with(|shown| shown.borrow_mut().take()));
        let blame = PanicOrigin { operator: operator.to_string(), record };
        BLAMED.with(|blamed| *blamed.borrow_mut() = Some(blame));
    }
}

/// A guard that records the operator during unwinding. Forgotten on normal return.
struct OperatorPanicGuard<'a>(&'a OperatorName);

impl Drop for OperatorPanicGuard<'_> {
    #[cold]
    fn drop(&mut self) {
        set_blamed(self.0, || None);
    }
}

/// Calls user code, so that its time and a panic in it are attributed to `operator`.
///
/// The guard runs only during unwinding, where the record needs a landing pad anyway.
#[inline(always)]
pub(crate) fn blame<R>(operator: &OperatorName, user_code: impl FnOnce() -> R) -> R {
    let guard = OperatorPanicGuard(operator);
    let result = operator.running(user_code);
    std::mem::forget(guard);
    result
}

/// A guard that records the operator and the record during unwinding. Forgotten on normal return.
struct RecordPanicGuard<'a, T: Serialize>(&'a OperatorName, &'a T);

impl<T: Serialize> Drop for RecordPanicGuard<'_, T> {
    #[cold]
    fn drop(&mut self) {
        set_blamed(self.0, || Some(record_text(self.1)));
    }
}

/// Calls user code that borrows `record`, so that a panic is attributed to `operator` and the record.
///
/// As cheap as [`blame`]: the record is formatted only during unwinding.
#[inline(always)]
pub(crate) fn blame_on<T: Serialize, R>(operator: &OperatorName, record: &T, user_code: impl FnOnce() -> R) -> R {
    blame_key(operator, record, || operator.running(user_code))
}

/// Calls a key selector. Unlike [`blame_on`], it attributes no time: most selectors take less than the mark would.
#[inline(always)]
pub(crate) fn blame_key<T: Serialize, R>(operator: &OperatorName, record: &T, user_code: impl FnOnce() -> R) -> R {
    let guard = RecordPanicGuard(operator, record);
    let result = user_code();
    std::mem::forget(guard);
    result
}

/// Maximum size of a record that is copied for panic reports.
const KEPT_BYTES: usize = 64;

/// A guard that formats the record during unwinding. Forgotten on normal return.
struct RecordTextGuard<'a, T: Serialize>(&'a T);

impl<T: Serialize> Drop for RecordTextGuard<'_, T> {
    #[cold]
    fn drop(&mut self) {
        SHOWN.with(|shown| *shown.borrow_mut() = Some(record_text(self.0)));
    }
}

/// Calls user code that consumes `record`, and includes the record in a panic report if that is free. Use within
/// [`blame`]. Only small records that own no memory qualify, because only the unwinding path needs their copy.
#[inline(always)]
pub(crate) fn showing<T: Clone + Serialize, R>(record: T, user_code: impl FnOnce(T) -> R) -> R {
    if std::mem::needs_drop::<T>() || size_of::<T>() > KEPT_BYTES {
        return user_code(record);
    }
    let kept = record.clone();
    let guard = RecordTextGuard(&kept);
    let result = user_code(record);
    std::mem::forget(guard);
    result
}

/// Returns and clears the attribution of this thread's last panic.
pub(crate) fn take_blamed() -> Option<PanicOrigin> {
    BLAMED.with(|blamed| blamed.borrow_mut().take())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_panic_is_blamed_on_the_innermost_operator_whose_code_ran() {
        let (outer, inner): (OperatorName, OperatorName) = (OperatorName::new("outer"), OperatorName::new("inner"));
        let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            blame(&outer, || blame(&inner, || std::panic::resume_unwind(Box::new("on purpose"))))
        }));
        let _: Result<(), _> = result;
        assert_eq!(take_blamed(), Some(PanicOrigin { operator: inner.to_string(), record: None }));
        assert_eq!(take_blamed(), None);
        blame(&outer, || ());
        blame_on(&outer, &1, || ());
        assert_eq!(take_blamed(), None);
        let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            blame(&outer, || blame_on(&inner, &("word", 7), || std::panic::resume_unwind(Box::new("on purpose"))))
        }));
        let _: Result<(), _> = result;
        assert_eq!(
            take_blamed(),
            Some(PanicOrigin { operator: inner.to_string(), record: Some("(\"word\", 7)".to_owned()) })
        );
    }

    #[test]
    fn panic_message_shows_a_moved_record_only_if_small_and_without_heap_data() {
        fn record_of<T: Clone + Serialize>(record: T) -> Option<String> {
            let operator: OperatorName = OperatorName::new("operator");
            let user_code = |_: T| std::panic::resume_unwind(Box::new("on purpose"));
            let result: Result<(), _> = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
                blame(&operator, || showing(record, user_code))
            }));
            assert!(result.is_err());
            take_blamed().and_then(|blamed| blamed.record)
        }
        assert_eq!(record_of((1u64, 'a')).as_deref(), Some("(1, 'a')"));
        assert_eq!(record_of("owned".to_owned()), None);
        assert_eq!(record_of([0u64; 9]), None);
        assert_eq!(showing(7, |number| number + 1), 8);
    }
}
