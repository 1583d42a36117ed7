//! Requests about keys, users and secrets.

use std::time::Duration;

use tidemill_model::id::JobId;
use tidemill_model::security::{Role, Trust};
use tidemill_proto::pb::security_client::SecurityClient;
use tidemill_proto::{convert, pb};
use tidemill_security::{Token, clock, digest};

use crate::connections::{CoordinatorStub, Transport};
use crate::leader_search::CallRouting;
use crate::{Error, JobClient};

/// The leader's view of the cluster's security. `security.proto` describes the fields.
#[derive(Debug, Clone)]
pub struct SecurityStatus {
    /// `None` until the cluster is secured.
    pub trust: Option<Trust>,
    pub closed: bool,
    pub generation: u32,
    pub rotating: bool,
    pub waiting_for: Vec<String>,
    pub plain_uses: Vec<String>,
    pub sharing_user: Vec<String>,
    pub enrolled: Vec<String>,
    pub revoked: Vec<String>,
    pub coordinators: Vec<String>,
    pub caller: String,
    pub role: String,
}

impl SecurityStatus {
    pub fn secured(&self) -> Result<&Trust, Error> {
        let unsecured = "cannot use the cluster's CA: the cluster is not secured; run `tidemill cluster secure`";
        self.trust.as_ref().ok_or_else(|| Error::Refused(unsecured.to_owned()))
    }
}

#[derive(serde::Serialize)]
pub struct JoinTokens {
    pub coordinator: String,
    pub taskmanager: String,
}

#[derive(Debug, serde::Serialize)]
pub struct UserSummary {
    pub name: String,
    pub role: String,
    pub jobs: Vec<String>,
}

#[derive(Debug, Clone, Copy)]
pub enum UserChange {
    Add(Role),
    /// `None` keeps the role.
    Reset(Option<Role>),
}

#[doc(hidden)]
impl JobClient {
    async fn ask_security<R: Clone + Sync, T: Send + 'static, A>(
        &self,
        request: R,
        call: impl Fn(SecurityClient<Transport>, R) -> A + Sync,
    ) -> Result<T, Error>
    where
        A: Future<Output = Result<tonic::Response<T>, tonic::Status>> + Send,
    {
        let call = |stub: CoordinatorStub| call(SecurityClient::new(stub.transport), request.clone());
        Ok(self.ask(CallRouting::Leader, None, call).await?.into_inner())
    }

    pub async fn security_status(&self) -> Result<SecurityStatus, Error> {
        let status =
            self.ask_security(pb::Nothing {}, async |mut stub, request| stub.get_security(request).await).await?;
        Ok(SecurityStatus {
            trust: status.trust.map(Into::into),
            closed: status.closed,
            generation: status.generation,
            rotating: status.rotating,
            waiting_for: status.waiting_for,
            plain_uses: status.plain_uses,
            sharing_user: status.sharing_user,
            enrolled: status.enrolled,
            revoked: status.revoked,
            coordinators: status.coordinators,
            caller: status.caller,
            role: status.role,
        })
    }

    pub async fn secure(&self, close: bool, force: bool) -> Result<(), Error> {
        self.ask_security(pb::SecureRequest { close, force }, async |mut stub, request| stub.secure(request).await)
            .await
            .map(drop)
    }

    pub async fn rotate_authority(&self, generation: u32) -> Result<(), Error> {
        let request = pb::RotateAuthorityRequest { generation };
        self.ask_security(request, async |mut stub, request| stub.rotate_authority(request).await).await.map(drop)
    }

    pub async fn join_tokens(&self, rotate: bool, lifetime: Option<Duration>) -> Result<JoinTokens, Error> {
        let coordinator_lifetime_ms = lifetime.map(|lifetime| u64::try_from(lifetime.as_millis()).unwrap_or(u64::MAX));
        let request = pb::GetJoinTokensRequest { rotate, coordinator_lifetime_ms };
        let tokens = self.ask_security(request, async |mut stub, request| stub.get_join_tokens(request).await).await?;
        Ok(JoinTokens { coordinator: tokens.coordinator, taskmanager: tokens.task_manager })
    }

    pub async fn revoke(&self, name: String) -> Result<(), Error> {
        self.ask_security(pb::Named { name }, async |mut stub, request| stub.revoke(request).await).await.map(drop)
    }

    /// Creates a user's token. The cluster receives only its digest.
    pub async fn put_user(&self, name: String, change: UserChange, valid: Option<Duration>) -> Result<Token, Error> {
        let status = self.security_status().await?;
        let secret = Token::new_secret(valid.map(|valid| clock::now() + valid));
        let token = Token { trust: status.secured()?.clone(), coordinators: status.coordinators, secret };
        let (role, replace) = match change {
            UserChange::Add(role) => (Some(role), false),
            UserChange::Reset(role) => (role, true),
        };
        let token_digest = convert::digest_bytes(digest(&token.secret));
        let request = pb::PutUserRequest { name, role: role.map(|role| role.to_string()), token_digest, replace };
        self.ask_security(request, async |mut stub, request| stub.put_user(request).await).await?;
        Ok(token)
    }

    pub async fn remove_user(&self, name: String, force: bool) -> Result<Vec<String>, Error> {
        let request = pb::RemoveUserRequest { name, force };
        Ok(self.ask_security(request, async |mut stub, request| stub.remove_user(request).await).await?.warnings)
    }

    pub async fn users(&self) -> Result<Vec<UserSummary>, Error> {
        let users =
            self.ask_security(pb::Nothing {}, async |mut stub, request| stub.list_users(request).await).await?.users;
        Ok(users.into_iter().map(|user| UserSummary { name: user.name, role: user.role, jobs: user.jobs }).collect())
    }

    /// Returns whether the user must still accept the job, and the warnings.
    pub async fn give_job(&self, job: JobId, user: String) -> Result<(bool, Vec<String>), Error> {
        let request = pb::GiveJobRequest { job_id: convert::uuid_bytes(job.0), user, knows_offers: true };
        let answer = self.ask_security(request, async |mut stub, request| stub.give_job(request).await).await?;
        Ok((answer.is_offer, answer.warnings))
    }

    pub async fn accept_job(&self, job: JobId) -> Result<(), Error> {
        let request = pb::AcceptJobRequest { job_id: convert::uuid_bytes(job.0) };
        self.ask_security(request, async |mut stub, request| stub.accept_job(request).await).await.map(drop)
    }

    pub async fn put_secret(&self, name: String, value: String) -> Result<(), Error> {
        let request = pb::PutSecretRequest { name, value: value.into() };
        self.ask_security(request, async |mut stub, request| stub.put_secret(request).await).await.map(drop)
    }

    pub async fn remove_secret(&self, name: String) -> Result<Vec<String>, Error> {
        Ok(self
            .ask_security(pb::Named { name }, async |mut stub, request| stub.remove_secret(request).await)
            .await?
            .warnings)
    }

    pub async fn secrets(&self) -> Result<Vec<String>, Error> {
        Ok(self.ask_security(pb::Nothing {}, async |mut stub, request| stub.list_secrets(request).await).await?.names)
    }

    /// Returns JSON lines, and the reasons why some may be missing.
    pub async fn audit(&self, since: Duration) -> Result<(Vec<String>, Vec<String>), Error> {
        let since_ms = u64::try_from(since.as_millis()).unwrap_or(u64::MAX);
        let request = pb::ReadAuditRequest { since_ms, own_only: false };
        let answer = self.ask_security(request, async |mut stub, request| stub.read_audit(request).await).await?;
        Ok((answer.lines, answer.gaps))
    }
}
