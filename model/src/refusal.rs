//! Reasons for refusing a caller or a certificate, with a code where another process reacts to them.

/// A reason that changes what the refused process does next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum RefusalCode {
    /// Only members may make the call. A secured server says the same of a call that it does not know.
    MembersOnly,
    /// The task manager's key was revoked.
    RevokedKey,
    /// The certificate has an unknown issuer.
    UntrustedCertificate,
    /// The certificate begins in the future.
    EarlyCertificate,
}

impl RefusalCode {
    pub const ALL: [Self; 4] =
        [Self::MembersOnly, Self::RevokedKey, Self::UntrustedCertificate, Self::EarlyCertificate];

    /// Returns the code as it travels.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::MembersOnly => "members_only",
            Self::RevokedKey => "revoked_key",
            Self::UntrustedCertificate => "untrusted_certificate",
            Self::EarlyCertificate => "early_certificate",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
#[non_exhaustive]
pub struct Refusal {
    /// `None` if only people need the reason.
    pub code: Option<RefusalCode>,
    pub reason: String,
}

impl Refusal {
    /// Puts the failed action before the reason.
    #[must_use]
    pub fn during(&self, action: &str) -> Self {
        Self { code: self.code, reason: format!("{action}: {}", self.reason) }
    }
}

impl From<String> for Refusal {
    fn from(reason: String) -> Self {
        Self { code: None, reason }
    }
}

impl From<&str> for Refusal {
    fn from(reason: &str) -> Self {
        reason.to_owned().into()
    }
}

impl RefusalCode {
    fn words(self) -> &'static str {
        match self {
            Self::MembersOnly => "this needs another member's certificate; check the address and path",
            Self::RevokedKey => "its key was revoked; empty its directory and join again",
            Self::UntrustedCertificate => "the certificate is not from a trusted CA",
            Self::EarlyCertificate => {
                "the certificate is not valid yet: its issuer's clock is over a day ahead of this machine's"
            }
        }
    }
}

impl From<RefusalCode> for Refusal {
    fn from(code: RefusalCode) -> Self {
        Self { code: Some(code), reason: code.words().to_owned() }
    }
}
