//! When the certificates in use expire. Open connections outlive them, so an expiry shows only at the next restart.

use std::time::Duration;

use rustls::pki_types::{CertificateDer, UnixTime};
use webpki::{EndEntityCert, KeyUsage};

use crate::{SecurityContext, Tls, clock};

const DAY: u64 = 24 * 3600;

/// An alarm begins this long before the end, or in the last fifth of a shorter lifetime.
const NOTICE: Duration = Duration::from_secs(14 * DAY);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CertificateExpiry {
    /// `member`, `ca` or `browser`.
    pub name: &'static str,
    /// Unix time.
    pub ends: Duration,
    lifetime: Duration,
    /// The option that names the file; `None` if the cluster renews the certificate.
    option: Option<&'static str>,
}

/// Returns the start and end of a certificate's validity. webpki tells them only in its errors.
fn validity(certificate: &CertificateDer<'_>) -> Option<(Duration, Duration)> {
    let parsed = EndEntityCert::try_from(certificate).ok()?;
    let refusal = |seconds| {
        let time = UnixTime::since_unix_epoch(Duration::from_secs(seconds));
        parsed.verify_for_usage(&[], &[], &[], time, KeyUsage::server_auth(), None, None).err()
    };
    let Some(webpki::Error::CertExpired { not_after, .. }) = refusal(u64::MAX) else { return None };
    let start =
        if let Some(webpki::Error::CertNotValidYet { not_before, .. }) = refusal(0) { not_before.as_secs() } else { 0 };
    Some((Duration::from_secs(start), Duration::from_secs(not_after.as_secs())))
}

impl Tls {
    /// Returns the trusted CAs that have issued a certificate of this process's chain.
    pub fn issuers(&self) -> Vec<Vec<u8>> {
        let chain: Vec<_> =
            self.own.iter().flat_map(|own| &own.cert).filter_map(|der| EndEntityCert::try_from(der).ok()).collect();
        let has_issued = |authority: &&Vec<u8>| {
            let der = CertificateDer::from(authority.as_slice());
            EndEntityCert::try_from(&der)
                .is_ok_and(|authority| chain.iter().any(|link| link.issuer() == authority.subject()))
        };
        self.trust.authorities.iter().filter(has_issued).cloned().collect()
    }
}

impl SecurityContext {
    /// Returns the earliest end of each chain in use.
    pub fn expiries(&self) -> Vec<CertificateExpiry> {
        let expiry = |name, option, certificate: &CertificateDer<'_>| {
            validity(certificate).map(|(start, ends)| CertificateExpiry {
                name,
                ends,
                lifetime: ends.saturating_sub(start),
                option,
            })
        };
        let earliest = |name, option, chain: &[CertificateDer<'_>]| {
            chain.iter().filter_map(|link| expiry(name, option, link)).min_by_key(|expiry| expiry.ends)
        };
        let from_file = |option| self.settings().own_certificate.as_ref().map(|_| option);
        let tls = self.tls();
        let member =
            tls.as_ref().and_then(|tls| earliest("member", from_file("security.certificate"), &tls.own.as_ref()?.cert));
        // A renewed CA may stand beside its predecessor, under the same name.
        let issuers = tls
            .iter()
            .flat_map(Tls::issuers)
            .filter_map(|der| expiry("ca", Some(from_file("security.ca")?), &der.into()));
        let browser =
            self.for_browsers().and_then(|own| earliest("browser", Some("coordinator.http.certificate"), &own.cert));
        [member, issuers.max_by_key(|expiry| expiry.ends), browser].into_iter().flatten().collect()
    }

    /// Describes a certificate file that expires soon or has expired. Returns `None` if there is none.
    pub fn expiry_alarm(&self) -> Option<String> {
        let now = clock::now();
        let is_due = |expiry: &CertificateExpiry| {
            expiry.option.is_some() && now + NOTICE.min(expiry.lifetime / 5) >= expiry.ends
        };
        let due = self.expiries().into_iter().filter(is_due).min_by_key(|expiry| expiry.ends)?;
        let when = due
            .ends
            .checked_sub(now)
            .map_or_else(|| "has expired".to_owned(), |left| format!("expires within {} d", left.as_secs() / DAY + 1));
        Some(format!("the certificate in {} {when}; replace the file, which needs no restart", due.option?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ClusterKey, Keyring, Member, MemberRole, PemFiles, PrivateKey, Settings};

    #[test]
    fn only_user_supplied_certificate_raises_expiry_alarm() {
        let (keyring, key) = (Keyring::generate(ClusterKey::generate()).unwrap(), PrivateKey::generate().unwrap());
        let member = Member { role: MemberRole::Coordinator, name: "c1".to_owned() };
        let files = (PemFiles { certificate: "c".into(), key: "k".into() }, "ca".into());
        for (own_certificate, left, alarms) in
            [(Some(files.clone()), 3600, true), (Some(files), 30 * DAY, false), (None, 3600, false)]
        {
            let ends = Duration::from_secs(clock::now().as_secs() + left);
            let chain = keyring.certify(&member, "c1,balancer", &key.public().unwrap(), ends).unwrap();
            let expected = 1 + usize::from(own_certificate.is_some());
            let guard = SecurityContext::new(Settings { own_certificate, ..Settings::default() });
            guard.install(Tls::member(keyring.keys.trust.clone(), &chain, &key).unwrap());
            assert_eq!((guard.expiries()[0].ends, guard.expiries().len()), (ends, expected));
            let alarm =
                "the certificate in security.certificate expires within 1 d; replace the file, which needs no restart";
            assert_eq!(guard.expiry_alarm().as_deref(), alarms.then_some(alarm));
        }
    }
}
