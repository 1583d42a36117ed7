//! Handles to passwords and keys. Unlike arguments, their values are not recorded with the job.

use std::path::PathBuf;

use tidemill_model::security::{SecretValue, read_secret, secret_text};

use crate::role::ProgramRole;

/// A handle to a password or key, from [`Environment::secret`](crate::Environment::secret) or [`Secret::file`].
///
/// Move the handle into a function, and call [`reveal`](Self::reveal) where that function runs. `Debug` hides the value.
#[derive(Debug, Clone)]
pub struct Secret(SecretSource);

#[derive(Debug, Clone)]
enum SecretSource {
    Stored { name: String, value: Result<SecretValue, &'static str> },
    Variable(String),
    File(PathBuf),
}

/// A secret is missing or unusable.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("cannot read secret {name}: {reason}")]
pub struct SecretError {
    name: String,
    reason: String,
}

impl Secret {
    /// Refers to a file on each task manager, such as a mounted Kubernetes secret. A final line break is ignored.
    pub fn file(path: impl Into<PathBuf>) -> Self {
        Self(SecretSource::File(path.into()))
    }

    pub(crate) fn named(name: &str, role: &ProgramRole) -> Self {
        let value = match role {
            ProgramRole::Embedded => {
                let suffix = name.replace(|c: char| !c.is_ascii_alphanumeric(), "_").to_ascii_uppercase();
                return Self(SecretSource::Variable(format!("TIDEMILL_SECRET_{suffix}")));
            }
            ProgramRole::Executor(Some(executor)) => executor
                .secret(name)
                .cloned()
                .ok_or("the job's owner has no secret with this name; run `tidemill secret set`"),
            ProgramRole::Executor(None)
            | ProgramRole::Client { .. }
            | ProgramRole::Plan
            | ProgramRole::LookingAhead => {
                Err("only executors can read secrets; call reveal() inside a function of the job, not in main")
            }
        };
        Self(SecretSource::Stored { name: name.to_owned(), value })
    }

    /// Returns the value.
    ///
    /// # Errors
    ///
    /// Fails if the secret does not exist here, or is not UTF-8 text of at most 64 KiB.
    pub fn reveal(&self) -> Result<String, SecretError> {
        let (name, value) = match &self.0 {
            SecretSource::Stored { name, value } => {
                (name.clone(), value.clone().map_err(str::to_owned).and_then(|value| secret_text(value.0)))
            }
            SecretSource::Variable(name) => {
                let unset = |_| "without a cluster, secrets come from the environment; set this variable".to_owned();
                (name.clone(), std::env::var(name).map_err(unset))
            }
            SecretSource::File(path) => {
                let file =
                    std::fs::File::open(path).map_err(|error| format!("{error}; check the path and permissions"));
                (path.display().to_string(), file.and_then(read_secret))
            }
        };
        value.map_err(|reason| SecretError { name, reason })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn revealed(bytes: &[u8]) -> Result<String, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, bytes).unwrap();
        Secret::file(file.path()).reveal().map_err(|error| error.to_string())
    }

    #[test]
    fn secret_file_tolerates_encodings_and_line_endings() {
        for saved in [" pä ", " pä \n", "\u{feff} pä \r\n"] {
            assert_eq!(revealed(saved.as_bytes()).unwrap(), " pä ");
        }
        let cases: [(&[u8], &str); 4] =
            [(b"\n", "empty"), (b"p\0w\0", "not UTF-8"), (b"p\xe4", "not UTF-8"), (&[b'a'; 70_000], "exceeds")];
        for (saved, cause) in cases {
            assert!(revealed(saved).unwrap_err().contains(cause), "{cause}");
        }
    }

    #[test]
    fn revealing_a_secret_outside_an_executor_fails_with_advice() {
        let error = |role: ProgramRole| Secret::named("db-password", &role).reveal().unwrap_err().to_string();
        assert!(error(ProgramRole::Embedded).contains("TIDEMILL_SECRET_DB_PASSWORD"));
        assert!(error(ProgramRole::Plan).contains("only executors"));
    }
}
