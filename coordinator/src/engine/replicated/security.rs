//! The replicated state of a secured cluster: keys, users, owners of jobs, secrets and enrolled task managers.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tidemill_model::id::JobId;
use tidemill_model::security::{Digest, EncryptedBytes, Keys, Role};
use tidemill_model::time::Timestamp;

const USERS_MAX: usize = 1000;
const SECRETS_PER_USER_MAX: usize = 100;

/// Limit on recorded task manager keys. Short-lived machines leave theirs behind, so the longest absent is dropped.
const ENROLLED_MAX: usize = 10_000;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecurityState {
    pub keys: Keys,
    pub users: BTreeMap<String, User>,
    /// Jobs without an entry belong to the administrators.
    pub owners: BTreeMap<JobId, String>,
    /// The user whose secrets each job can open.
    pub secret_holders: BTreeMap<JobId, String>,
    /// By user and name.
    pub secrets: BTreeMap<String, BTreeMap<String, EncryptedBytes>>,
    /// Task managers, by public key. A recorded key renews its certificate however old that is.
    pub enrolled: BTreeMap<Digest, EnrolledTaskManager>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct User {
    pub role: Role,
    pub token: Digest,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EnrolledTaskManager {
    pub name: String,
    /// Time of the last recorded contact.
    pub seen: Timestamp,
    pub revoked: bool,
}

/// The caller of a request, as the audit trail shows it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestOrigin {
    pub caller: String,
    /// The caller's IP address.
    pub address: String,
}

/// Part of the log's format: append new variants, and never rename or reorder any.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SecurityCommand {
    /// Replaces the keys of the preceding version. The first such command raises the format to version 2.
    SetKeys {
        change: ClusterKeyChange,
        keys: Box<Keys>,
        /// Token of a prepared cluster's user `admin`; `None` for other clusters.
        first_admin: Option<Digest>,
    },
    AddUser {
        name: String,
        user: User,
    },
    /// Replaces a user's token. A `role` of `None` keeps the role.
    ResetUser {
        name: String,
        role: Option<Role>,
        token: Digest,
    },
    RemoveUser {
        name: String,
    },
    /// Only an administrator sets `with_secrets`. Otherwise, a submitter could read any user's secrets with a gift.
    GiveJob {
        job: JobId,
        user: String,
        with_secrets: bool,
    },
    SetSecret {
        user: String,
        name: String,
        value: EncryptedBytes,
    },
    RemoveSecret {
        user: String,
        name: String,
    },
    Enroll {
        name: String,
        key: Digest,
    },
    Revoke {
        name: String,
    },
    /// Changes nothing. Records a request that has no command of its own.
    Note {
        action: String,
        subject: String,
    },
    /// The owner lets `user` accept the job. Format version 10.
    OfferJob {
        job: JobId,
        user: String,
    },
    /// `user` takes an offered job, which keeps its secrets. Format version 10.
    AcceptJob {
        job: JobId,
        user: String,
    },
}

impl SecurityCommand {
    /// Returns the job and its new owner; `None` if the command changes no owner.
    pub(super) fn gift(&self) -> Option<(JobId, &str)> {
        let (Self::GiveJob { job, user, .. } | Self::AcceptJob { job, user }) = self else { return None };
        Some((*job, user))
    }

    /// Returns the job and the user to whom it is offered; `None` for any other command.
    pub(super) fn offer(&self) -> Option<(JobId, &str)> {
        let Self::OfferJob { job, user } = self else { return None };
        Some((*job, user))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClusterKeyChange {
    Secure,
    Close,
    RotateAuthority,
    RetireAuthority,
    RotateJoinTokens,
}

impl SecurityState {
    /// Applies a command. An error is the reason for the caller.
    pub(super) fn apply(state: &mut Option<Self>, command: &SecurityCommand, now: Timestamp) -> Result<(), String> {
        match (state.as_mut(), command) {
            (Some(state), command) => state.change(command, now),
            (None, SecurityCommand::SetKeys { keys, first_admin, .. }) => {
                let admin = first_admin.map(|token| ("admin".to_owned(), User { role: Role::Admin, token }));
                *state = Some(Self {
                    keys: (**keys).clone(),
                    users: admin.into_iter().collect(),
                    owners: BTreeMap::new(),
                    secret_holders: BTreeMap::new(),
                    secrets: BTreeMap::new(),
                    enrolled: BTreeMap::new(),
                });
                Ok(())
            }
            (None, _) => Err("the cluster is not secured; run `tidemill cluster secure`".to_owned()),
        }
    }

    fn change(&mut self, command: &SecurityCommand, now: Timestamp) -> Result<(), String> {
        match command {
            SecurityCommand::SetKeys { keys, .. } if keys.version == self.keys.version + 1 => self.set_keys(keys),
            SecurityCommand::SetKeys { .. } => {
                return Err("another command changed the cluster's keys meanwhile; repeat the command".to_owned());
            }
            SecurityCommand::AddUser { name, user } => self.add_user(name, user)?,
            SecurityCommand::ResetUser { name, role, token } => {
                let user = self.user(name)?;
                *user = User { role: role.unwrap_or(user.role), token: *token };
            }
            SecurityCommand::RemoveUser { name } => {
                self.user(name)?;
                // A later user of this name inherits nothing.
                self.users.remove(name);
                self.secrets.remove(name);
                self.owners.retain(|_, owner| owner != name);
                self.secret_holders.retain(|_, holder| holder != name);
            }
            SecurityCommand::GiveJob { job, user, with_secrets } => {
                self.user(user)?;
                self.owners.insert(*job, user.clone());
                if *with_secrets {
                    self.secret_holders.insert(*job, user.clone());
                }
            }
            SecurityCommand::SetSecret { user, name, value } => {
                let secrets = self.secrets.entry(user.clone()).or_default();
                if secrets.len() >= SECRETS_PER_USER_MAX && !secrets.contains_key(name) {
                    return Err(format!("{user} has {SECRETS_PER_USER_MAX} secrets, which is the limit; remove one"));
                }
                secrets.insert(name.clone(), value.clone());
            }
            SecurityCommand::RemoveSecret { user, name } => {
                let removed = self.secrets.get_mut(user).and_then(|secrets| secrets.remove(name));
                removed.ok_or_else(|| {
                    format!("{user} has no secret {name:?}; `tidemill secret list` lists the secrets")
                })?;
            }
            SecurityCommand::Enroll { name, key } => self.enroll(name, *key, now)?,
            SecurityCommand::Revoke { name } => {
                let mut keys = self.enrolled.values_mut().filter(|enrolled| enrolled.name == *name).peekable();
                keys.peek().ok_or_else(|| format!("{name:?} has not joined; see `tidemill security status`"))?;
                keys.for_each(|enrolled| enrolled.revoked = true);
            }
            SecurityCommand::AcceptJob { job, user } => {
                self.owners.insert(*job, user.clone());
            }
            SecurityCommand::Note { .. } | SecurityCommand::OfferJob { .. } => {}
        }
        Ok(())
    }

    /// Replaces the keys. Unrelated keys, created after `cluster.key` was lost, void all secrets and enrolments.
    pub fn set_keys(&mut self, keys: &Keys) {
        if keys.trust.cluster != self.keys.trust.cluster {
            self.secrets.clear();
            self.enrolled.clear();
        }
        self.keys = Keys { closed: keys.closed || self.keys.closed, ..keys.clone() };
    }

    pub(super) fn add_job(&mut self, job: JobId, owner: &str) {
        self.owners.insert(job, owner.to_owned());
        self.secret_holders.insert(job, owner.to_owned());
    }

    pub(super) fn forget_job(&mut self, job: JobId) {
        self.owners.remove(&job);
        self.secret_holders.remove(&job);
    }

    fn user(&mut self, name: &str) -> Result<&mut User, String> {
        self.users.get_mut(name).ok_or_else(|| format!("user {name:?} does not exist; see `tidemill user list`"))
    }

    fn add_user(&mut self, name: &str, user: &User) -> Result<(), String> {
        match self.users.get(name) {
            Some(known) if known == user => Ok(()),
            Some(_) => Err(format!("user {name} already exists; `tidemill user reset {name}` creates a new token")),
            None if self.users.len() >= USERS_MAX => {
                Err(format!("the cluster has the maximum of {USERS_MAX} users; remove one"))
            }
            None => {
                self.users.insert(name.to_owned(), user.clone());
                Ok(())
            }
        }
    }

    fn enroll(&mut self, name: &str, key: Digest, now: Timestamp) -> Result<(), String> {
        if self.enrolled.get(&key).is_some_and(|known| known.revoked) {
            return Err("its key was revoked; empty its directory and join again".to_owned());
        }
        self.enrolled.insert(key, EnrolledTaskManager { name: name.to_owned(), seen: now, revoked: false });
        if self.enrolled.len() > ENROLLED_MAX {
            let absent = self.enrolled.iter().min_by_key(|(_, known)| (known.revoked, known.seen)).map(|(key, _)| *key);
            self.enrolled.remove(&absent.unwrap_or(key));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use tidemill_model::security::Trust;

    use super::*;
    use crate::engine::fixture::job_id;
    use crate::engine::replicated::ClusterState;

    fn set_keys(version: u64, cluster: &str, closed: bool) -> SecurityCommand {
        let trust = Trust { cluster: cluster.to_owned(), authorities: vec![vec![1]] };
        let [authority_key, join_secret] = [2, 3].map(|byte| EncryptedBytes(vec![byte]));
        let keys = Keys { version, generation: 1, trust, bridges: Vec::new(), authority_key, join_secret, closed };
        SecurityCommand::SetKeys { change: ClusterKeyChange::Secure, keys: Box::new(keys), first_admin: None }
    }

    fn add_ann(token: u8) -> SecurityCommand {
        SecurityCommand::AddUser {
            name: "ann".into(),
            user: User { role: Role::Submitter, token: Digest([token; 32]) },
        }
    }

    fn enroll() -> SecurityCommand {
        SecurityCommand::Enroll { name: "w1".into(), key: Digest([9; 32]) }
    }

    fn used() -> SecurityState {
        let mut state = None;
        for command in [
            set_keys(1, "a", true),
            add_ann(1),
            SecurityCommand::SetSecret { user: "ann".into(), name: "db".into(), value: EncryptedBytes(vec![4]) },
            SecurityCommand::GiveJob { job: job_id(1), user: "ann".into(), with_secrets: true },
            enroll(),
        ] {
            SecurityState::apply(&mut state, &command, Timestamp(5)).unwrap();
        }
        state.unwrap()
    }

    #[test]
    fn stale_cluster_key_update_is_refused() {
        let mut state = used();
        state.change(&set_keys(2, "a", false), Timestamp(6)).unwrap();
        assert!(state.change(&set_keys(2, "a", false), Timestamp(6)).is_err());
        assert!(state.keys.closed && !state.secrets.is_empty());
        state.change(&set_keys(3, "b", false), Timestamp(6)).unwrap();
        assert!(state.secrets.is_empty() && state.enrolled.is_empty());
    }

    #[test]
    fn readded_user_regains_no_jobs_or_secrets() {
        let mut state = used();
        assert_eq!(state.change(&add_ann(1), Timestamp(6)), Ok(()));
        assert!(state.change(&add_ann(2), Timestamp(6)).is_err());
        state.change(&SecurityCommand::RemoveUser { name: "ann".into() }, Timestamp(6)).unwrap();
        state.change(&add_ann(2), Timestamp(6)).unwrap();
        assert!(state.secrets.is_empty() && state.owners.is_empty() && state.secret_holders.is_empty());
    }

    #[test]
    fn a_revoked_key_cannot_enroll_again() {
        let mut state = used();
        state.change(&SecurityCommand::Revoke { name: "w1".into() }, Timestamp(6)).unwrap();
        assert!(state.change(&enroll(), Timestamp(7)).is_err());
    }

    #[test]
    fn security_state_is_read_from_format_version_2() {
        let state = ClusterState { security: Some(used()), ..ClusterState::default() };
        expect!["b20ec784366e19a4"].assert_eq(&crate::engine::replicated::tests::checksum_in(2, &state));
    }
}
