//! Errors of requests to coordinators.

/// Failure of a call to the cluster.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// No coordinator answered.
    #[error(
        "cannot reach coordinators {}: no answer ({last}); check the addresses, and that the coordinators run; \
         name the client port (6123 by default), not the HTTP port",
        coordinators.join(",")
    )]
    AllUnreachable {
        /// The addresses that were tried.
        coordinators: Vec<String>,
        /// Last connection error.
        last: String,
    },
    /// Coordinators responded, but none is the leader.
    #[error(
        "cannot find a leader among {} ({last}); try again, and check with `tidemill cluster status` that a majority \
         of the coordinators is running, and is not stalled",
        coordinators.join(",")
    )]
    NoLeader {
        /// The addresses that were tried.
        coordinators: Vec<String>,
        /// Last refusal.
        last: String,
    },
    /// The coordinators are waiting for `cluster init`.
    #[error(
        "cannot use cluster: the cluster is not initialized; run `tidemill cluster init` once, unless this coordinator \
         is waiting to join an existing cluster"
    )]
    NotInitialized,
    /// The requested resource does not exist.
    #[error("{0}")]
    NotFound(String),
    /// The request is invalid; retrying will not help.
    #[error("{0}")]
    Refused(String),
    /// A local file could not be read or written.
    #[error("cannot use file {path}: {reason}")]
    File {
        /// File path.
        path: String,
        /// Cause, usually an operating system error.
        reason: String,
    },
    /// A bug, or a fault in a coordinator's environment.
    #[error("request to coordinator {coordinator} failed: {message}; see that coordinator's log")]
    Internal {
        /// Address of the coordinator.
        coordinator: String,
        /// Error message.
        message: String,
    },
}

impl Error {
    /// Adds that a coordinator may have taken the request.
    pub(super) fn with_unknown_outcome(mut self) -> Self {
        if let Self::AllUnreachable { last, .. } | Self::NoLeader { last, .. } = &mut self {
            last.push_str("; if `tidemill cluster status` shows a slow cluster, the request may still take effect");
        }
        self
    }

    /// Returns whether the same call may succeed later.
    #[must_use]
    pub fn retryable(&self) -> bool {
        match self {
            Self::AllUnreachable { .. } | Self::NoLeader { .. } => true,
            Self::NotInitialized | Self::NotFound(_) | Self::Refused(_) | Self::File { .. } | Self::Internal { .. } => {
                false
            }
        }
    }
}
