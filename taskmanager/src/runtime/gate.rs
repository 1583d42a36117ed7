//! Admission to the task manager's ports.

use std::collections::{BTreeMap, BTreeSet};

use axum::http::HeaderMap;
use tidemill_model::security::{Digest, Role};
use tidemill_security::{AccessDenied, Accounts, Peer, SecurityContext};
use tokio::sync::watch;
use tracing::warn;

/// The leader's last word on users and members.
#[derive(Debug, Default)]
pub(crate) struct AccessPolicy {
    /// Names by token. Other roles are not accepted, so that their tokens have no reason to reach a machine that runs jobs.
    pub(crate) viewers: BTreeMap<Digest, String>,
    pub(crate) revoked: BTreeSet<Digest>,
}

impl Accounts for AccessPolicy {
    fn user(&self, token: &Digest) -> Option<(String, Role)> {
        self.viewers.get(token).map(|name| (name.clone(), Role::Viewer))
    }

    fn is_revoked(&self, key: &Digest) -> bool {
        self.revoked.contains(key)
    }
}

#[derive(Debug, Clone)]
pub(crate) struct AccessGate {
    pub(crate) guard: SecurityContext,
    pub(crate) policy: watch::Receiver<AccessPolicy>,
}

impl AccessGate {
    /// Decides on a request, and logs a refusal.
    pub(crate) fn admit(&self, peer: &Peer, path: &str, headers: &HeaderMap) -> Result<(), AccessDenied> {
        let admitted = self.guard.admit(peer, path, headers, &*self.policy.borrow());
        let admitted = admitted
            .map_err(|refusal| if refusal == AccessDenied::UnknownToken { AccessDenied::NoViewer } else { refusal });
        admitted.map(drop).inspect_err(|refusal| {
            if self.guard.count_refusal() {
                warn!(address = %peer.address, path = format!("{path:.100}"), reason = refusal.to_string(), "refused");
            }
        })
    }
}
