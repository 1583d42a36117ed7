//! A coordinator's keys: it issues certificates and join secrets with them.

use std::path::Path;
use std::time::Duration;

use ring::hmac;
use serde::{Deserialize, Serialize};
use tidemill_model::security::{Digest, Keys, Trust};

use crate::certificate::CertificateAuthority;
use crate::{ClusterKey, Error, Member, MemberRole, PrivateKey, PublicKey, files, random};

/// Short, because the token brings a vote and all keys.
pub const COORDINATOR_TOKEN_LIFETIME: Duration = Duration::from_secs(3600);

/// A copy of the replicated keys. A coordinator needs them before it can reach its peers or replay its log.
/// The keys in a coordinator's directory.
pub const KEYS_FILE: &str = "KEYS";

/// Number of rotations that a token or a stopped task manager can miss. webpki accepts six intermediates.
const BRIDGES_KEPT: usize = 5;

const AUTHORITY: &str = "authority";
const JOIN: &str = "join";

/// The replicated keys, with the key that opens them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Keyring {
    pub cluster_key: ClusterKey,
    pub keys: Keys,
    /// Token digest of a prepared cluster's administrator; `None` once the cluster has its own list of users.
    pub first_admin: Option<Digest>,
}

impl Keyring {
    /// Creates a CA and a join secret, sealed with `cluster_key`.
    pub fn generate(cluster_key: ClusterKey) -> Result<Self, Error> {
        let cluster = format!("{:016x}", u64::from_le_bytes(random()));
        let authority = CertificateAuthority { cluster: &cluster, generation: 1, key: PrivateKey::generate()? };
        let keys = Keys {
            version: 0,
            generation: authority.generation,
            trust: Trust { cluster: cluster.clone(), authorities: vec![authority.certificate()?] },
            bridges: Vec::new(),
            authority_key: cluster_key.seal(AUTHORITY, &authority.key.0),
            join_secret: cluster_key.seal(JOIN, &random::<32>()),
            closed: false,
        };
        Ok(Self { cluster_key, keys, first_admin: None })
    }

    pub fn open(cluster_key: ClusterKey, keys: Keys) -> Result<Self, Error> {
        cluster_key.open(AUTHORITY, &keys.authority_key)?;
        Ok(Self { cluster_key, keys, first_admin: None })
    }

    /// Reads the keyring in a coordinator's directory. Returns `None` if there is none.
    pub fn load(dir: &Path) -> Result<Option<Self>, Error> {
        let Some((keys, first_admin)) = files::load(&dir.join(KEYS_FILE))? else { return Ok(None) };
        let cluster_key = ClusterKey::read(&dir.join(ClusterKey::FILE))?;
        Ok(Some(Self { first_admin, ..Self::open(cluster_key, keys)? }))
    }

    pub fn save(&self, dir: &Path) -> Result<(), Error> {
        self.cluster_key.write(&dir.join(ClusterKey::FILE))?;
        files::write(&dir.join(KEYS_FILE), &files::encode(&(&self.keys, self.first_admin)))
    }

    /// Returns a member's certificate chain, valid until the Unix time `expires`.
    pub fn certify(
        &self,
        member: &Member,
        host: &str,
        key: &PublicKey,
        expires: Duration,
    ) -> Result<Vec<Vec<u8>>, Error> {
        let certificate = self.authority()?.certify(member, host, key, expires)?;
        Ok(std::iter::once(certificate).chain(self.keys.bridges.iter().cloned()).collect())
    }

    /// Returns keys with a new CA. The current CA remains trusted beside it.
    pub fn with_new_authority(&self) -> Result<Keys, Error> {
        let old = self.authority()?;
        let new =
            CertificateAuthority { cluster: old.cluster, generation: old.generation + 1, key: PrivateKey::generate()? };
        let mut keys = self.keys.clone();
        keys.generation = new.generation;
        keys.trust.authorities.insert(0, new.certificate()?);
        keys.bridges.insert(0, old.vouch_for(&new)?);
        keys.bridges.truncate(BRIDGES_KEPT);
        keys.authority_key = self.cluster_key.seal(AUTHORITY, &new.key.0);
        Ok(keys)
    }

    /// Returns keys under which all earlier join tokens are invalid.
    pub fn with_new_join_secret(&self) -> Keys {
        Keys { join_secret: self.cluster_key.seal(JOIN, &random::<32>()), ..self.keys.clone() }
    }

    /// Returns a join token's secret: its expiry, and a MAC of expiry and role. Issuing a token thus writes nothing.
    pub fn join_secret(&self, role: MemberRole, now: Duration, lifetime: Option<Duration>) -> Result<Vec<u8>, Error> {
        let expires = match role {
            MemberRole::Coordinator => {
                now.saturating_add(lifetime.unwrap_or(COORDINATOR_TOKEN_LIFETIME)).as_secs().to_be_bytes()
            }
            MemberRole::TaskManager => u64::MAX.to_be_bytes(),
        };
        let tag = hmac::sign(&self.join_key()?, &[&expires, role.name().as_bytes()].concat());
        Ok([&expires, tag.as_ref()].concat())
    }

    /// Tells whether `secret` admits a member of this role.
    pub fn admits(&self, role: MemberRole, secret: &[u8], now: Duration) -> bool {
        let (Some((expires, tag)), Ok(key)) = (secret.split_first_chunk::<8>(), self.join_key()) else { return false };
        hmac::verify(&key, &[expires, role.name().as_bytes()].concat(), tag).is_ok()
            && now.as_secs() < u64::from_be_bytes(*expires)
    }

    fn join_key(&self) -> Result<hmac::Key, Error> {
        Ok(hmac::Key::new(hmac::HMAC_SHA256, &self.cluster_key.open(JOIN, &self.keys.join_secret)?))
    }

    fn authority(&self) -> Result<CertificateAuthority<'_>, Error> {
        let key = PrivateKey(self.cluster_key.open(AUTHORITY, &self.keys.authority_key)?);
        Ok(CertificateAuthority { cluster: &self.keys.trust.cluster, generation: self.keys.generation, key })
    }
}

#[cfg(test)]
mod tests {
    use rustls::pki_types::CertificateDer;
    use webpki::KeyUsage;

    use super::*;
    use crate::clock;

    const MINUTE: Duration = Duration::from_secs(60);

    fn keyring() -> Keyring {
        Keyring::generate(ClusterKey::generate()).unwrap()
    }

    fn worker() -> Member {
        Member { role: MemberRole::TaskManager, name: "../coordinator/é 1%".to_owned() }
    }

    fn verified(issuer: &Keyring, trust: &Trust, expires: Duration) -> Result<Member, String> {
        let key = PrivateKey::generate().unwrap().public().unwrap();
        let chain = issuer.certify(&worker(), "w1", &key, expires).unwrap();
        let chain: Vec<CertificateDer<'_>> = chain.into_iter().map(Into::into).collect();
        assert_eq!(PublicKey::of(&chain[0]), Some(key));
        Member::verify(trust, &chain[0], &chain[1..], KeyUsage::client_auth()).map_err(|refusal| refusal.reason)
    }

    #[test]
    fn a_certificate_names_its_member_in_its_own_cluster_until_it_expires() {
        let own = keyring();
        let trust = &own.keys.trust;
        assert_eq!(verified(&own, trust, Duration::MAX), Ok(worker()));
        assert!(verified(&own, trust, clock::now() - MINUTE).unwrap_err().contains("expired"));
        assert!(verified(&keyring(), trust, Duration::MAX).unwrap_err().contains("trusted CA"));
        let neighbour = Trust { cluster: "other".to_owned(), ..trust.clone() };
        assert!(verified(&own, &neighbour, Duration::MAX).unwrap_err().contains("not other"));
    }

    #[test]
    fn original_ca_verifies_new_certificates_for_five_rotations() {
        let first = keyring();
        let mut current = first.clone();
        for rotations in 1..=6 {
            current.keys = current.with_new_authority().unwrap();
            assert_eq!(verified(&first, &current.keys.trust, Duration::MAX).is_ok(), rotations == 1);
            current.keys.trust.authorities.truncate(1);
            assert!(verified(&first, &current.keys.trust, Duration::MAX).is_err());
            assert_eq!(verified(&current, &first.keys.trust, Duration::MAX).is_ok(), rotations <= 5);
        }
    }

    #[test]
    fn a_join_secret_admits_one_role_until_it_expires_or_is_rotated() {
        let mut keyring = keyring();
        let now = clock::now();
        let worker = keyring.join_secret(MemberRole::TaskManager, now, None).unwrap();
        let mut voter = keyring.join_secret(MemberRole::Coordinator, now, None).unwrap();
        assert!(keyring.admits(MemberRole::TaskManager, &worker, now * 2));
        assert!(!keyring.admits(MemberRole::Coordinator, &worker, now));
        assert!(keyring.admits(MemberRole::Coordinator, &voter, now + 59 * MINUTE));
        assert!(!keyring.admits(MemberRole::Coordinator, &voter, now + 60 * MINUTE));
        voter[0] = 1;
        assert!(!keyring.admits(MemberRole::Coordinator, &voter, now), "the expiry cannot be extended");
        keyring.keys = keyring.with_new_join_secret();
        assert!(!keyring.admits(MemberRole::TaskManager, &worker, now));
    }
}
