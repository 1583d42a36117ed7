//! The leader's changes to the keys: securing and closing a cluster, and rotating its CA.

use std::sync::Arc;
use std::time::Duration;

use tidemill_model::security::Keys;
use tidemill_proto::{convert, pb};
use tidemill_security::Keyring;
use tonic::Status;

use super::key_store::{TICK, WarnOnceLogger};
use crate::engine::replicated::{ClusterKeyChange, RequestOrigin, SecurityCommand};
use crate::runtime::leader::LeaderHandle;
use crate::runtime::server::Node;
use crate::runtime::server::refusal::{failed, user};

/// Time limit for all coordinators to adopt changed keys.
const SPREAD_TIMEOUT: Duration = Duration::from_secs(20);

/// Creates an error that makes the client try again.
fn not_yet(message: String) -> Status {
    convert::status(pb::ErrorKind::NoLeader, message, None)
}

impl Node {
    /// Returns the keyring, brought up to the replicated state.
    pub(super) fn current_keyring(&self) -> Result<Arc<Keyring>, Status> {
        let unsecured =
            || user("cannot use keys, users or secrets: the cluster is not secured; run `tidemill cluster secure`");
        let keys = self.replicated_keys().ok_or_else(unsecured)?;
        self.keys().follow(keys.clone()).map_err(failed)?;
        let missing = || not_yet(format!("{} has not received the cluster's keys yet; try again", self.own().name));
        self.keys().keyring().filter(|_| self.keys().has(&keys)).ok_or_else(missing)
    }

    pub(crate) fn issues_certificates(&self) -> bool {
        !self.keys().has_own_certificate() && self.current_keyring().is_ok()
    }

    /// Proposes a command. `action` begins the error message.
    pub(super) async fn propose(
        &self,
        handle: &LeaderHandle,
        action: &str,
        command: SecurityCommand,
    ) -> Result<(), Status> {
        handle.change_security(action, command).await.map_err(|error| self.refused_by_leader(&error))
    }

    /// Proposes `keys` as the successor of the version that they name.
    pub(super) async fn change_keys(
        &self,
        handle: &LeaderHandle,
        change: ClusterKeyChange,
        keys: Keys,
    ) -> Result<(), Status> {
        let keys = Box::new(Keys { version: keys.version + 1, ..keys });
        let first_admin = self.keys().keyring().and_then(|keyring| keyring.first_admin);
        self.propose(handle, "change keys", SecurityCommand::SetKeys { change, keys, first_admin }).await?;
        self.current_keyring().map(drop)
    }

    /// Gives a coordinator that requires TLS a certificate before it forms a cluster.
    pub(crate) fn before_init(&self) -> Result<(), Status> {
        let store = self.keys();
        if self.is_joining() {
            return Err(user(
                "cannot initialize cluster: this coordinator has a join token for an existing cluster; see its log",
            ));
        }
        if !store.guard.settings().requires_tls() || store.guard.tls().is_some() {
            return Ok(());
        }
        if self.settings().join.len() > 1 {
            return Err(user(
                "cannot initialize cluster: the coordinators of coordinator.join have no keys to recognize each \
                 other; leave coordinator.join out and let the others join with the token that this command prints, \
                 or give all of them a security.join-file from `tidemill security prepare`",
            ));
        }
        store.adopt(store.generate().map_err(failed)?).map_err(failed)
    }

    /// Waits until the first leader has secured a cluster that requires TLS.
    pub(crate) async fn after_init(&self) -> Result<(), Status> {
        let waits = || self.keys().guard.settings().requires_tls() && self.secured(|_| ()).is_none();
        let secured = async { while waits() && self.rest(TICK / 4).await {} };
        let late = |_| not_yet("the cluster is initialized, but has no keys yet; see the leader's log".to_owned());
        tokio::time::timeout(SPREAD_TIMEOUT, secured).await.map_err(late)
    }

    /// Replicates the first keys. Also replaces keys that no coordinator can open, which happens if their creator was
    /// lost before it shared them.
    pub(super) async fn secure(&self, handle: &LeaderHandle) -> Result<(), Status> {
        if self.current_keyring().is_ok() {
            return Ok(());
        }
        let replicated = self.replicated_keys();
        let survey = self.survey().await?;
        let down = survey.coordinators_without(|_| true);
        if !down.is_empty() {
            let down = down.join(", ");
            return Err(user(format!("cannot secure cluster: some coordinators are down ({down}); start them first")));
        }
        let version = replicated.map_or(0, |keys| keys.version);
        if version > 0 && !survey.coordinators_without(|answer| answer.keys_version == 0).is_empty() {
            return Ok(());
        }
        let keys = match self.keys().keyring() {
            Some(prepared) => prepared.keys.clone(),
            None => self.keys().generate().map_err(failed)?.keys,
        };
        let closed = self.keys().guard.is_closed();
        self.change_keys(handle, ClusterKeyChange::Secure, Keys { version, closed, ..keys }).await
    }

    /// Waits until every coordinator has stored the current keys.
    pub(super) async fn until_keys_have_spread(&self) -> Result<(), Status> {
        let version = self.replicated_keys().map_or(0, |keys| keys.version);
        let began = self.clock().now();
        loop {
            let lacking = self.survey().await?.coordinators_without(|answer| answer.keys_version >= version);
            if lacking.is_empty() {
                return Ok(());
            }
            if self.clock().now().since(began) > SPREAD_TIMEOUT {
                let names = lacking.join(", ");
                return Err(user(format!(
                    "cannot secure cluster: the keys have not reached {names}; see the logs, then retry"
                )));
            }
            tokio::time::sleep(TICK).await;
        }
    }

    pub(super) async fn close(&self, handle: &LeaderHandle, force: bool) -> Result<(), Status> {
        let keys = self.current_keyring()?.keys.clone();
        if keys.closed {
            return Ok(());
        }
        let plain = self.survey().await?.plain_uses();
        if !force && !plain.is_empty() {
            return Err(user(format!(
                "cannot enforce TLS: plaintext connections remain; move them to TLS, or end them with --force\n  {}",
                plain.join("\n  ")
            )));
        }
        self.change_keys(handle, ClusterKeyChange::Close, Keys { closed: true, ..keys }).await
    }

    /// Takes the steps that need no operator: secures a cluster that requires TLS, and ends a rotation.
    async fn advance_keys(&self) -> Result<(), Status> {
        let Ok((_, handle)) = self.leading() else { return Ok(()) };
        let origin = RequestOrigin { caller: self.keys().own.to_string(), address: self.settings().host.clone() };
        let handle = handle.on_behalf_of(origin);
        match self.replicated_keys() {
            None if self.keys().guard.settings().requires_tls() => self.secure(&handle).await,
            Some(mut keys) if keys.is_rotating() => {
                if !self.survey().await?.behind(keys.generation).is_empty() {
                    return Ok(());
                }
                keys.trust.authorities.truncate(1);
                self.change_keys(&handle, ClusterKeyChange::RetireAuthority, keys).await
            }
            Some(_) | None => Ok(()),
        }
    }
}

/// Runs until the coordinator stops. Each leader continues its predecessor's work.
pub(crate) async fn advance_keys(node: Arc<Node>) {
    let mut complaint = WarnOnceLogger::default();
    while node.rest(TICK).await {
        node.reports().expire(node.clock().now());
        complaint.note("change the keys", node.advance_keys().await.err().map(|status| status.message().to_owned()));
    }
}
