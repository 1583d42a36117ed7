//! Creation of keys and X.509 certificates. All keys are ECDSA P-256, which browsers also accept.

use std::fmt;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKeyData, SanType, SignatureAlgorithm,
};
use rustls::pki_types::CertificateDer;
use serde::{Deserialize, Serialize};
use tidemill_model::config::bare_host;
use tidemill_model::security::Digest;

use crate::{Error, Member, clock, digest, random};

/// Certificates are valid from this long before their creation, which tolerates a clock in the wrong time zone.
const BACKDATED: Duration = Duration::from_secs(24 * 3600);

/// Length of an uncompressed P-256 point, which ends a `SubjectPublicKeyInfo`.
const POINT_BYTES: usize = 65;

/// A private key in PKCS #8.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrivateKey(pub(crate) Vec<u8>);

impl PrivateKey {
    pub fn generate() -> Result<Self, Error> {
        Ok(Self(KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?.serialize_der()))
    }

    pub fn public(&self) -> Result<PublicKey, Error> {
        Ok(PublicKey(self.pair()?.der_bytes().to_vec()))
    }

    /// Creates a certificate that proves nothing but possession of this key.
    pub(crate) fn self_signed(&self) -> Result<Vec<u8>, Error> {
        Ok(named("Tidemill applicant").self_signed(&self.pair()?)?.der().to_vec())
    }

    fn pair(&self) -> Result<KeyPair, Error> {
        Ok(KeyPair::try_from(self.0.as_slice())?)
    }
}

impl fmt::Debug for PrivateKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PrivateKey(..)")
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PublicKey(Vec<u8>);

impl PublicKey {
    /// Returns a certificate's key, or `None` unless it is a P-256 key.
    pub(crate) fn of(certificate: &CertificateDer<'_>) -> Option<Self> {
        let info = webpki::EndEntityCert::try_from(certificate).ok()?.subject_public_key_info();
        let key = Self(info.last_chunk::<POINT_BYTES>()?.to_vec());
        // Without this comparison, an RSA key could be made to end in another member's point.
        (key.subject_public_key_info() == *info).then_some(key)
    }

    /// Restores a key that a coordinator has passed on as [`bytes`](Self::bytes). Returns `None` for other bytes.
    pub fn forwarded(bytes: &[u8]) -> Option<Self> {
        (bytes.len() == POINT_BYTES).then(|| Self(bytes.to_vec()))
    }

    pub fn bytes(&self) -> &[u8] {
        &self.0
    }

    pub fn digest(&self) -> Digest {
        digest(&self.0)
    }
}

impl PublicKeyData for PublicKey {
    fn der_bytes(&self) -> &[u8] {
        &self.0
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &PKCS_ECDSA_P256_SHA256
    }
}

/// One generation of a cluster's CA. It does not expire; rotation ends it.
pub(crate) struct CertificateAuthority<'a> {
    pub(crate) cluster: &'a str,
    pub(crate) generation: u32,
    pub(crate) key: PrivateKey,
}

impl CertificateAuthority<'_> {
    pub(crate) fn certificate(&self) -> Result<Vec<u8>, Error> {
        Ok(self.parameters().self_signed(&self.key.pair()?)?.der().to_vec())
    }

    /// Signs a successor, so that a process that knows only this CA accepts the successor's certificates.
    pub(crate) fn vouch_for(&self, next: &CertificateAuthority<'_>) -> Result<Vec<u8>, Error> {
        self.sign(next.parameters(), &next.key.public()?)
    }

    /// Certifies a member until `expires`, a Unix time. `host` serves HTTPS clients such as Prometheus, and may
    /// list several names, with commas between them.
    pub(crate) fn certify(
        &self,
        member: &Member,
        host: &str,
        key: &PublicKey,
        expires: Duration,
    ) -> Result<Vec<u8>, Error> {
        let mut parameters = named(&format!("Tidemill {}", member.role.name()));
        parameters.subject_alt_names = vec![SanType::URI(member.uri(self.cluster).try_into()?)];
        for host in host.split(',') {
            parameters.subject_alt_names.push(match bare_host(host).parse() {
                Ok(address) => SanType::IpAddress(address),
                Err(_) => SanType::DnsName(host.try_into()?),
            });
        }
        parameters.is_ca = IsCa::ExplicitNoCa;
        parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        parameters.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let epoch = rcgen::date_time_ymd(1970, 1, 1);
        parameters.not_before = epoch + clock::now().saturating_sub(BACKDATED);
        parameters.not_after = epoch + expires.min((parameters.not_after - epoch).unsigned_abs());
        self.sign(parameters, key)
    }

    fn sign(&self, mut parameters: CertificateParams, key: &PublicKey) -> Result<Vec<u8>, Error> {
        parameters.use_authority_key_identifier_extension = true;
        Ok(parameters.signed_by(key, &Issuer::new(self.parameters(), self.key.pair()?))?.der().to_vec())
    }

    fn parameters(&self) -> CertificateParams {
        let mut parameters = named(&format!("Tidemill {} CA {}", self.cluster, self.generation));
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        parameters
    }
}

fn named(name: &str) -> CertificateParams {
    let mut parameters = CertificateParams::default();
    parameters.distinguished_name = DistinguishedName::new();
    parameters.distinguished_name.push(DnType::CommonName, name);
    // The default serial number depends only on the key, which a renewal keeps.
    parameters.serial_number = Some(random::<16>().to_vec().into());
    parameters
}

/// Encodes certificates as PEM.
pub fn pem(certificates: &[Vec<u8>]) -> String {
    let block = |der: &Vec<u8>| {
        let lines: Vec<String> = der.chunks(48).map(|line| BASE64_STANDARD.encode(line)).collect();
        format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", lines.join("\n"))
    };
    certificates.iter().map(block).collect()
}
