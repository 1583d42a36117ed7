//! A member's identity, and its verification from a certificate chain.

use std::fmt;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use rustls::pki_types::{CertificateDer, UnixTime};
use tidemill_model::refusal::{Refusal, RefusalCode};
use tidemill_model::security::Trust;
use webpki::{EndEntityCert, KeyUsage};

use crate::clock;

const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b':');

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemberRole {
    Coordinator,
    TaskManager,
}

impl MemberRole {
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Coordinator => "coordinator",
            Self::TaskManager => "taskmanager",
        }
    }
}

/// A server of the cluster. Its certificate holds the URI `tidemill://CLUSTER/ROLE/NAME`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    pub role: MemberRole,
    pub name: String,
}

/// The member that a dialler wants to reach. Host names are not checked, so machines may move.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ExpectedMember {
    Coordinator,
    TaskManager(String),
}

impl Member {
    pub(crate) fn uri(&self, cluster: &str) -> String {
        format!("tidemill://{cluster}/{}/{}", self.role.name(), utf8_percent_encode(&self.name, ESCAPED))
    }

    /// Returns the cluster and the member that a certificate claims, or `None` if it has no such URI.
    pub(crate) fn claimed(certificate: &CertificateDer<'_>) -> Option<(String, Self)> {
        EndEntityCert::try_from(certificate).ok()?.valid_uri_names().find_map(|uri| {
            let (cluster, path) = uri.strip_prefix("tidemill://")?.split_once('/')?;
            let (role, name) = path.split_once('/')?;
            let roles = [MemberRole::Coordinator, MemberRole::TaskManager];
            let role = roles.into_iter().find(|known| known.name() == role)?;
            let name = percent_decode_str(name).decode_utf8().ok()?.into_owned();
            Some((cluster.to_owned(), Self { role, name }))
        })
    }

    /// Checks a chain's signatures, dates, usage and cluster.
    pub(crate) fn verify(
        trust: &Trust,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        usage: KeyUsage,
    ) -> Result<Self, Refusal> {
        let authorities: Vec<CertificateDer<'_>> = trust.authorities.iter().map(|der| der.as_slice().into()).collect();
        let anchors: Vec<_> = authorities.iter().filter_map(|der| webpki::anchor_from_trusted_cert(der).ok()).collect();
        let now = UnixTime::since_unix_epoch(clock::now());
        let parsed = EndEntityCert::try_from(certificate).map_err(explain)?;
        parsed
            .verify_for_usage(webpki::ALL_VERIFICATION_ALGS, &anchors, intermediates, now, usage, None, None)
            .map_err(explain)?;
        match Self::claimed(certificate) {
            Some((cluster, member)) if cluster == trust.cluster => Ok(member),
            Some((cluster, _)) => Err(format!("the certificate is of cluster {cluster}, not {}", trust.cluster).into()),
            None => Err("the certificate has no URI of the form tidemill://CLUSTER/ROLE/NAME".into()),
        }
    }

    pub(crate) fn is(&self, expected: &ExpectedMember) -> bool {
        match expected {
            ExpectedMember::Coordinator => self.role == MemberRole::Coordinator,
            ExpectedMember::TaskManager(name) => self.role == MemberRole::TaskManager && self.name == *name,
        }
    }
}

#[expect(clippy::wildcard_enum_match_arm, reason = "the other errors are rare, and their names suffice")]
fn explain(error: webpki::Error) -> Refusal {
    match error {
        webpki::Error::CertExpired { .. } => "the certificate has expired".into(),
        webpki::Error::CertNotValidYet { .. } => RefusalCode::EarlyCertificate.into(),
        webpki::Error::UnknownIssuer => RefusalCode::UntrustedCertificate.into(),
        error => format!("the certificate is invalid ({error})").into(),
    }
}

impl fmt::Display for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.role.name(), self.name)
    }
}
