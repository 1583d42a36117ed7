//! A coordinator's copy of the keys, and its certificate.
//!
//! A coordinator issues its own certificate at each start and at half its lifetime. It needs no quorum for that, so a
//! cluster starts after an outage of any length.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tidemill_model::security::Keys;
use tidemill_security::prepare::{JoinFileContent, join_file};
use tidemill_security::{
    ClusterKey, Error, KEYS_FILE, Keyring, Member, MemberRole, PrivateKey, SecurityContext, Tls, Token, clock, files,
};
use tidemill_startup::block_on_disk;

use crate::engine::replicated::SecurityState;
use crate::runtime::clock::until_next;
use crate::runtime::raft::HealthAlarm;
use crate::runtime::replicated_log::ReplicatedLog;
use crate::runtime::server::{CoordinatorSettings, Node};

pub(super) const TICK: Duration = Duration::from_millis(200);

pub(crate) struct KeyStore {
    pub(crate) guard: SecurityContext,
    pub(crate) own: Member,
    /// This run's key. It is never stored.
    pub(crate) key: PrivateKey,
    /// The join token; `None` if there is none or this coordinator has current keys already.
    pub(crate) token: Option<Token>,
    dir: PathBuf,
    lifetime: Duration,
    /// Serializes changes, so that readers of `held` never wait for the disk.
    changing: Mutex<()>,
    held: Mutex<LoadedKeys>,
}

#[derive(Default)]
struct LoadedKeys {
    keyring: Option<Arc<Keyring>>,
    /// Unix time at which the certificate was issued.
    issued: Duration,
}

pub(super) fn shares_authority(token: &Token, keyring: &Keyring) -> bool {
    token.trust.authorities.iter().any(|authority| keyring.keys.trust.authorities.contains(authority))
}

impl KeyStore {
    /// Loads the directory's keys, or else the join file.
    pub(crate) fn open(settings: &CoordinatorSettings, name: &str) -> Result<Self, Error> {
        let mut store = Self {
            guard: SecurityContext::new(settings.security.clone()),
            own: Member { role: MemberRole::Coordinator, name: name.to_owned() },
            key: PrivateKey::generate()?,
            token: None,
            dir: settings.dir.clone(),
            lifetime: settings.certificate_lifetime,
            changing: Mutex::default(),
            held: Mutex::default(),
        };
        store.guard.load_files(&store.own)?;
        if let Some(keyring) = Keyring::load(&store.dir)? {
            // A token that the operator has supplied since wins over keys that have missed a rotation.
            let path = settings.security.join_file.as_ref().map(|path| join_file(path, MemberRole::Coordinator));
            let fresh = path.filter(|path| files::is_newer(path, &store.dir.join(KEYS_FILE)));
            let is_later =
                |token: &Token| token.trust.cluster == keyring.keys.trust.cluster && !shares_authority(token, &keyring);
            store.token = fresh.and_then(|path| Token::read(&path).ok()).filter(is_later);
            store.activate(Arc::new(keyring))?;
        } else if let Some(path) = &settings.security.join_file {
            let path = join_file(path, MemberRole::Coordinator);
            if path.try_exists().is_ok_and(|exists| !exists) {
                let reason = "the file is missing, and this coordinator has no keys; save the output of `tidemill \
                              security join-token coordinator` there, or for a new cluster the prepared coordinator.join";
                return Err(Error::Content { path, reason: reason.to_owned() });
            }
            match JoinFileContent::read(&path)? {
                JoinFileContent::Token(token) => store.token = Some(token),
                JoinFileContent::Prepared(keyring) => store.adopt(keyring)?,
            }
        }
        Ok(store)
    }

    /// Returns `None` until this coordinator has received or created the keys.
    pub(crate) fn keyring(&self) -> Option<Arc<Keyring>> {
        self.held().keyring.clone()
    }

    pub(super) fn has_own_certificate(&self) -> bool {
        self.guard.settings().own_certificate.is_some()
    }

    /// Runs one change at a time. Both the change and the wait for it may last as long as the disk hangs.
    fn change<T>(&self, change: impl FnOnce() -> T) -> T {
        block_on_disk(|| {
            let _changing = self.changing.lock().unwrap_or_else(PoisonError::into_inner);
            change()
        })
    }

    /// Stores and uses a keyring, unless the current keyring is as new.
    pub(super) fn adopt(&self, keyring: Keyring) -> Result<(), Error> {
        self.change(|| {
            if self.has(&keyring.keys) {
                return Ok(());
            }
            keyring.save(&self.dir)?;
            self.activate(Arc::new(keyring))
        })
    }

    pub(super) fn has(&self, keys: &Keys) -> bool {
        self.keyring().is_some_and(|held| held.keys.version >= keys.version)
    }

    /// Adopts replicated keys if this directory's `cluster.key` opens them. Otherwise they must come from a peer.
    pub(super) fn follow(&self, keys: Keys) -> Result<(), Error> {
        if self.has(&keys) {
            return Ok(());
        }
        let path = self.dir.join(ClusterKey::FILE);
        let Some(key) = block_on_disk(|| path.exists().then(|| ClusterKey::read(&path))) else { return Ok(()) };
        Keyring::open(key?, keys).map_or(Ok(()), |keyring| self.adopt(keyring))
    }

    /// Creates keys to propose. `cluster.key` is stored first and never replaced, since a proposal may commit late.
    pub(super) fn generate(&self) -> Result<Keyring, Error> {
        let path = self.dir.join(ClusterKey::FILE);
        self.change(|| {
            if !path.exists() {
                ClusterKey::generate().write(&path)?;
            }
            Keyring::generate(ClusterKey::read(&path)?)
        })
    }

    fn renew(&self) -> Result<(), Error> {
        let issued = self.held().issued;
        if self.keyring().is_none() || (issued..issued + self.lifetime / 2).contains(&clock::now()) {
            return Ok(());
        }
        self.change(|| self.keyring().map_or(Ok(()), |keyring| self.activate(keyring)))
    }

    fn activate(&self, keyring: Arc<Keyring>) -> Result<(), Error> {
        let issued = clock::now();
        if !self.has_own_certificate() {
            let host = &self.guard.settings().names().collect::<Vec<_>>().join(",");
            let chain = keyring.certify(&self.own, host, &self.key.public()?, issued + self.lifetime)?;
            self.guard.install(Tls::member(keyring.keys.trust.clone(), &chain, &self.key)?);
        }
        if keyring.keys.closed {
            self.guard.close();
        }
        *self.held() = LoadedKeys { keyring: Some(keyring), issued };
        Ok(())
    }

    fn held(&self) -> MutexGuard<'_, LoadedKeys> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Node {
    /// Reads this replica's security state. Returns `None` unless the cluster is secured.
    pub(crate) fn secured<T>(&self, read: impl FnOnce(&SecurityState) -> T) -> Option<T> {
        self.replica()?.log.state().read(|state| state.security.as_ref().map(read))
    }

    pub(super) fn replicated_keys(&self) -> Option<Keys> {
        self.secured(|state| state.keys.clone())
    }

    /// Waits for the next round of a background task. Returns `false` when the coordinator stops.
    pub(super) async fn rest(&self, pause: Duration) -> bool {
        tokio::time::timeout(until_next(pause), self.stopping().wait_for(|stopping| *stopping)).await.is_err()
    }
}

/// Warns once about a lasting failure of a background task.
#[derive(Default)]
pub(super) struct WarnOnceLogger(Option<String>);

impl WarnOnceLogger {
    pub(super) fn note(&mut self, action: &str, failure: Option<String>) {
        if let Some(reason) = failure.as_ref().filter(|_| failure != self.0) {
            tracing::warn!("cannot {action}: {reason}");
        }
        self.0 = failure;
    }
}

/// Follows the replicated keys and renews the certificate, until the coordinator stops.
pub(crate) async fn follow_keys(node: Arc<Node>) {
    let mut complaint = WarnOnceLogger::default();
    while node.rest(TICK).await {
        let settings = node.keys().guard.settings();
        if let Some(replica) =
            node.replica().filter(|_| settings.own_certificate.is_some() || settings.browser_certificate.is_some())
        {
            replica.log.note_concern(HealthAlarm::Certificate, node.keys().guard.expiry_alarm());
        }
        let followed = node.replicated_keys().map_or(Ok(()), |keys| node.keys().follow(keys));
        complaint
            .note("update the certificate", node.keys().renew().and(followed).err().map(|error| error.to_string()));
    }
}
