//! Errors of keys, certificates and tokens.

use std::io;
use std::path::{Path, PathBuf};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot {action} {}: {source}; check the path, its permissions and the disk", path.display())]
    Io { action: &'static str, path: PathBuf, source: io::Error },
    /// `reason` includes the next step.
    #[error("cannot use {}: {reason}", path.display())]
    Content { path: PathBuf, reason: String },
    #[error("invalid token: {0}; copy the whole line that begins with `tidemill1.`")]
    Token(&'static str),
    #[error("cannot decrypt data: cluster.key is the wrong key; copy it from one of this cluster's coordinators")]
    WrongKey,
    #[error("cannot create certificate: {0}; check the configured host name")]
    Create(#[from] rcgen::Error),
    #[error("cannot use certificate: {0}; check that the certificate, the key and the CA belong together")]
    Use(#[from] rustls::Error),
    #[error("cannot read configuration: {0} must be set together")]
    Incomplete(&'static str),
}

impl Error {
    pub(crate) fn io(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Io { action, path: path.to_owned(), source }
    }

    pub(crate) fn content(path: &Path, reason: impl ToString) -> Self {
        Self::Content { path: path.to_owned(), reason: reason.to_string() }
    }
}
