//! A process's current certificate, and whether it still accepts plain connections.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use rustls::sign::CertifiedKey;
use tokio_util::sync::CancellationToken;

use crate::{Settings, Tls, clock, local_user};

/// Limit on recorded refusals, so that a stranger cannot fill the disk.
const REFUSALS_PER_SECOND: u32 = 20;

/// Shared by a process's ports and channels. Each new connection uses the newest certificate; open connections live on.
#[derive(Debug, Clone, Default)]
pub struct SecurityContext {
    settings: Arc<Settings>,
    closed: CancellationToken,
    state: Arc<Mutex<SecurityState>>,
}

#[derive(Debug, Default)]
struct SecurityState {
    tls: Option<Tls>,
    for_browsers: Option<Arc<CertifiedKey>>,
    plain_uses: Vec<Weak<str>>,
    refusals: u64,
    /// A Unix time in seconds, and the number of refusals in that second.
    recent_refusals: (u64, u32),
}

/// Describes a connection that closing the cluster would end. The guard lists it until it is dropped.
#[derive(Debug, Clone)]
pub struct PlaintextConnectionGuard {
    _description: Arc<str>,
}

impl SecurityContext {
    pub fn new(settings: Settings) -> Self {
        let guard = Self { settings: Arc::new(settings), ..Self::default() };
        if guard.settings.trusts_own_user && local_user::is_ambiguous(local_user::own()) {
            tracing::warn!(
                "cannot recognize this process's own user: its uid is the overflow uid, shared by all unmapped users; \
                 run it as another user, or use the tokens of `tidemill security prepare`"
            );
        }
        if guard.settings.requires_tls() {
            guard.close();
        }
        guard
    }

    /// Creates a guard that dials only with `tls`.
    pub fn client(tls: Tls) -> Self {
        let guard = Self::default();
        guard.install(tls);
        guard.close();
        guard
    }

    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    pub fn install(&self, tls: Tls) {
        self.state().tls = Some(tls);
    }

    /// Returns `None` while the process has no certificate.
    pub fn tls(&self) -> Option<Tls> {
        self.state().tls.clone()
    }

    pub(crate) fn install_for_browsers(&self, certificate: Arc<CertifiedKey>) {
        self.state().for_browsers = Some(certificate);
    }

    pub(crate) fn for_browsers(&self) -> Option<Arc<CertifiedKey>> {
        self.state().for_browsers.clone()
    }

    /// Ends the plain connections, and the effect of `--insecure`. Irreversible.
    pub fn close(&self) {
        self.closed.cancel();
    }

    pub fn is_closed(&self) -> bool {
        self.closed.is_cancelled()
    }

    /// Waits until the guard is closed.
    pub async fn closed(&self) {
        self.closed.cancelled().await;
    }

    /// Tells whether callers without proof are admitted.
    pub fn is_open(&self) -> bool {
        self.settings.insecure && !self.is_closed()
    }

    #[must_use]
    pub fn note_plain_use(&self, description: &str) -> PlaintextConnectionGuard {
        let description: Arc<str> = description.into();
        let mut state = self.state();
        state.plain_uses.retain(|known| known.strong_count() > 0);
        state.plain_uses.push(Arc::downgrade(&description));
        PlaintextConnectionGuard { _description: description }
    }

    /// Returns up to eight distinct descriptions.
    pub fn plain_uses(&self) -> Vec<String> {
        let distinct: BTreeSet<Arc<str>> = self.state().plain_uses.iter().filter_map(Weak::upgrade).collect();
        distinct.iter().take(8).map(ToString::to_string).collect()
    }

    /// Counts a refusal, and tells whether the caller should also record it.
    pub fn count_refusal(&self) -> bool {
        let now = clock::now().as_secs();
        let mut state = self.state();
        let (second, count) = state.recent_refusals;
        let count = if second == now { count.saturating_add(1) } else { 1 };
        state.recent_refusals = (now, count);
        state.refusals += 1;
        count <= REFUSALS_PER_SECOND
    }

    pub fn refusals(&self) -> u64 {
        self.state().refusals
    }

    fn state(&self) -> MutexGuard<'_, SecurityState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
