//! Errors of split-based sources.

use std::io;

use rustix::io::Errno;
use tidemill_model::execution::FailureKind;

use crate::format::BadRecord;
use crate::user_error::{UserError, failure_kind};

/// An error in discovering, opening or reading a source's splits.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Split discovery failed.
    #[error("cannot discover splits of {source_name:?}: {reason}")]
    Discover {
        /// The source's name.
        source_name: String,
        /// The cause.
        reason: UserError,
    },
    /// A split cannot be opened.
    #[error("cannot open split {split} of {source_name:?}: {reason}")]
    Open {
        /// The source's name.
        source_name: String,
        /// The split.
        split: String,
        /// The cause.
        reason: UserError,
    },
    /// Reading a split failed.
    #[error("cannot read split {split} of {source_name:?}: {reason}")]
    Read {
        /// The source's name.
        source_name: String,
        /// The split and its read position.
        split: String,
        /// The cause.
        reason: UserError,
    },
}

impl Error {
    /// Classifies the error as a task failure. Errors that would recur get a kind that is not retried.
    #[must_use]
    pub fn kind(&self) -> FailureKind {
        let (Self::Discover { reason, .. } | Self::Open { reason, .. } | Self::Read { reason, .. }) = self;
        if is_hopeless(reason.as_ref()) { FailureKind::InvalidInput } else { failure_kind(reason.as_ref()) }
    }
}

fn is_hopeless(reason: &(dyn std::error::Error + 'static)) -> bool {
    use io::ErrorKind::{
        InvalidData, InvalidFilename, InvalidInput, IsADirectory, NotADirectory, NotFound, PermissionDenied,
    };
    if reason.is::<BadRecord>() {
        return true;
    }
    if let Some(error) = reason.downcast_ref::<io::Error>() {
        let is_loop = error.raw_os_error() == Some(Errno::LOOP.raw_os_error());
        let kinds =
            [InvalidData, InvalidFilename, InvalidInput, IsADirectory, NotADirectory, NotFound, PermissionDenied];
        return is_loop || kinds.contains(&error.kind());
    }
    reason.source().is_some_and(is_hopeless)
}
