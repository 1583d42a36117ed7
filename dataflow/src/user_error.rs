//! The two ways in which user code fails a job: an error, and a panic.

use tidemill_model::execution::FailureKind;

/// Error of user code, which fails the job.
pub type UserError = Box<dyn std::error::Error + Send + Sync>;

#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct PermanentError(#[source] UserError);

/// Declares that an error of a source or sink would recur after a restart. The job then fails without restarting.
pub fn permanent(error: impl Into<UserError>) -> UserError {
    Box::new(PermanentError(error.into()))
}

/// Returns whether an error, or one of its causes, is [`permanent`].
#[must_use]
pub fn is_permanent(error: &UserError) -> bool {
    !failure_kind(error.as_ref()).recoverable()
}

/// Classifies an error of user code. It is retried unless it, or one of its causes, is [`permanent`].
pub(crate) fn failure_kind(error: &(dyn std::error::Error + 'static)) -> FailureKind {
    if error.is::<PermanentError>() {
        FailureKind::InvalidInput
    } else {
        error.source().map_or(FailureKind::Io, failure_kind)
    }
}

pub(crate) fn panic_message(panic: &(dyn std::any::Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().map(|text| (*text).to_owned());
    let text = text.or_else(|| panic.downcast_ref::<String>().cloned());
    text.unwrap_or_else(|| "the panic has no message".to_owned())
}
