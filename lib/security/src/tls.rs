//! TLS 1.3 configurations for both ends of a connection.

use std::sync::{Arc, LazyLock};

use rustls::client::Resumption;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::TLS13;
use rustls::{
    ClientConfig, DigitallySignedStruct, DistinguishedName, OtherError, PeerIncompatible, ServerConfig, SignatureScheme,
};
use tidemill_model::refusal::Refusal;
use tidemill_model::security::Trust;
use webpki::KeyUsage;

use crate::{Error, ExpectedMember, Member, PrivateKey};

#[allow(deprecated, reason = "ring exchanges no post-quantum keys, but its rival needs cmake")]
static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| Arc::new(rustls::crypto::ring::default_provider()));

pub(crate) const HTTP_2: &[u8] = b"h2";

/// The CAs that a process trusts, and its own certificate.
#[derive(Debug, Clone)]
pub struct Tls {
    pub(crate) trust: Arc<Trust>,
    /// `None` for a client that identifies itself by a token.
    pub(crate) own: Option<Arc<CertifiedKey>>,
}

impl Tls {
    pub fn without_certificate(trust: Trust) -> Self {
        Self { trust: Arc::new(trust), own: None }
    }

    pub fn member(trust: Trust, chain: &[Vec<u8>], key: &PrivateKey) -> Result<Self, Error> {
        let chain = chain.iter().cloned().map(Into::into).collect();
        Ok(Self { trust: Arc::new(trust), own: Some(certified(chain, PrivateKeyDer::Pkcs8(key.0.clone().into()))?) })
    }

    /// Creates the identity of a process that asks for its first certificate.
    pub fn applicant(trust: Trust, key: &PrivateKey) -> Result<Self, Error> {
        Self::member(trust, &[key.self_signed()?], key)
    }

    pub fn trust(&self) -> &Trust {
        &self.trust
    }

    pub(crate) fn client_config(&self, expected: &ExpectedMember) -> ClientConfig {
        let verifier = MemberCertVerifier { trust: Arc::clone(&self.trust), expected: expected.clone() };
        let builder = ClientConfig::builder_with_provider(Arc::clone(&PROVIDER))
            .with_protocol_versions(&[&TLS13])
            .expect("ring supports TLS 1.3")
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        let mut config = match &self.own {
            Some(own) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(Arc::clone(own)))),
            None => builder.with_no_client_auth(),
        };
        if *expected == ExpectedMember::Coordinator {
            config.alpn_protocols = vec![HTTP_2.to_vec()];
        }
        config.resumption = Resumption::disabled();
        config
    }
}

pub(crate) fn certified(
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
) -> Result<Arc<CertifiedKey>, rustls::Error> {
    CertifiedKey::from_der(chain, key, &PROVIDER).map(Arc::new)
}

pub(crate) fn server_config(own: Arc<CertifiedKey>, asks_for_certificate: bool) -> ServerConfig {
    let mut config = ServerConfig::builder_with_provider(Arc::clone(&PROVIDER))
        .with_protocol_versions(&[&TLS13])
        .expect("ring supports TLS 1.3")
        .with_client_cert_verifier(Arc::new(KeyPossessionVerifier { asks_for_certificate }))
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(own)));
    // A resumed session would skip the certificate checks.
    config.send_tls13_tickets = 0;
    config
}

/// Verifies a server by the URI in its certificate instead of its host name.
#[derive(Debug)]
struct MemberCertVerifier {
    trust: Arc<Trust>,
    expected: ExpectedMember,
}

impl ServerCertVerifier for MemberCertVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let refusal: Refusal = match Member::verify(&self.trust, certificate, intermediates, KeyUsage::server_auth()) {
            Ok(member) if member.is(&self.expected) => return Ok(ServerCertVerified::assertion()),
            Ok(member) => format!("unexpected server: the certificate belongs to {member}").into(),
            Err(refusal) => refusal,
        };
        Err(OtherError(Arc::new(refusal)).into())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Err(PeerIncompatible::Tls12NotOffered.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &PROVIDER.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        PROVIDER.signature_verification_algorithms.supported_schemes()
    }
}

/// Verifies only that a client holds its certificate's key. The port verifies the chain after the handshake, because a
/// member with an expired certificate must still be able to ask for a new one.
#[derive(Debug)]
struct KeyPossessionVerifier {
    asks_for_certificate: bool,
}

impl ClientCertVerifier for KeyPossessionVerifier {
    fn offer_client_auth(&self) -> bool {
        self.asks_for_certificate
    }

    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        _certificate: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Err(PeerIncompatible::Tls12NotOffered.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &PROVIDER.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        PROVIDER.signature_verification_algorithms.supported_schemes()
    }
}
