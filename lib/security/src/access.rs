//! Who may call what: the one table of all gRPC methods and HTTP routes.

use std::fmt;

use tidemill_model::security::{ANONYMOUS, LOCAL, Role};

use crate::{Member, MemberRole};

/// The name under which the table lists a task manager's data port.
pub const RECORDS: &str = "records";

/// The least privileged caller that a method or route admits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// No identity is needed. A handler that grants anything checks a proof in the request.
    Open,
    /// Any user or member.
    Monitor,
    Viewer,
    Submitter,
    /// A submitter. The handler also checks that the job is the caller's own.
    JobOwner,
    /// A submitter or a task manager.
    Blobs,
    Admin,
    TaskManager,
    Coordinator,
}

/// A path that is missing here is refused to all but coordinators and the own user.
pub const TABLE: &[(&str, Access)] = &[
    ("/tidemill.v1.Raft/AppendEntries", Access::Coordinator),
    ("/tidemill.v1.Raft/StreamAppend", Access::Coordinator),
    ("/tidemill.v1.Raft/ReadIndex", Access::Coordinator),
    ("/tidemill.v1.Raft/Vote", Access::Coordinator),
    ("/tidemill.v1.Raft/PreVote", Access::Coordinator),
    ("/tidemill.v1.Raft/Snapshot", Access::Coordinator),
    ("/tidemill.v1.Raft/TransferLeader", Access::Coordinator),
    ("/tidemill.v1.Raft/SyncBlobs", Access::Coordinator),
    ("/tidemill.v1.Raft/Identify", Access::Coordinator),
    ("/tidemill.v1.Raft/Adopt", Access::Coordinator),
    ("/tidemill.v1.Raft/StoreBlob", Access::Coordinator),
    ("/tidemill.v1.Raft/FetchBlob", Access::Coordinator),
    ("/tidemill.v1.Client/ClusterStatus", Access::Viewer),
    ("/tidemill.v1.Client/ListProcesses", Access::Viewer),
    ("/tidemill.v1.Client/ListJobs", Access::Viewer),
    ("/tidemill.v1.Client/GetJob", Access::Viewer),
    ("/tidemill.v1.Client/WatchJob", Access::Viewer),
    ("/tidemill.v1.Client/Rest", Access::Viewer),
    ("/tidemill.v1.Client/SubmitJob", Access::Submitter),
    ("/tidemill.v1.Client/SubmitKeyedJob", Access::Submitter),
    ("/tidemill.v1.Client/PutBlob", Access::Blobs),
    ("/tidemill.v1.Client/HasBlob", Access::Blobs),
    ("/tidemill.v1.Client/GetBlob", Access::Blobs),
    ("/tidemill.v1.Client/CancelJob", Access::JobOwner),
    ("/tidemill.v1.Client/StopJob", Access::JobOwner),
    ("/tidemill.v1.Client/TriggerSavepoint", Access::JobOwner),
    ("/tidemill.v1.Client/KeepSavepoint", Access::JobOwner),
    ("/tidemill.v1.Client/GetSavepoint", Access::JobOwner),
    ("/tidemill.v1.Client/ListLogs", Access::JobOwner),
    ("/tidemill.v1.Client/ReadLog", Access::JobOwner),
    ("/tidemill.v1.Client/InitCluster", Access::Admin),
    ("/tidemill.v1.Client/ChangeMembership", Access::Admin),
    ("/tidemill.v1.Client/SetDraining", Access::Admin),
    ("/tidemill.v1.Client/Backup", Access::Admin),
    ("/tidemill.v1.Client/Chaos", Access::Admin),
    ("/tidemill.v1.Security/GetSecurity", Access::Viewer),
    ("/tidemill.v1.Security/PutSecret", Access::Submitter),
    ("/tidemill.v1.Security/RemoveSecret", Access::Submitter),
    ("/tidemill.v1.Security/ListSecrets", Access::Submitter),
    ("/tidemill.v1.Security/GiveJob", Access::JobOwner),
    ("/tidemill.v1.Security/Secure", Access::Admin),
    ("/tidemill.v1.Security/RotateAuthority", Access::Admin),
    ("/tidemill.v1.Security/GetJoinTokens", Access::Admin),
    ("/tidemill.v1.Security/Revoke", Access::Admin),
    ("/tidemill.v1.Security/PutUser", Access::Admin),
    ("/tidemill.v1.Security/RemoveUser", Access::Admin),
    ("/tidemill.v1.Security/ListUsers", Access::Admin),
    ("/tidemill.v1.Security/ReadAudit", Access::Admin),
    ("/tidemill.v1.Security/OpenSecrets", Access::TaskManager),
    ("/tidemill.v1.TaskManager/Session", Access::TaskManager),
    ("/tidemill.v1.TaskManager/ServeLogs", Access::TaskManager),
    ("/tidemill.v1.TaskManager/Leave", Access::TaskManager),
    ("/tidemill.v1.Join/GetTrust", Access::Open),
    ("/tidemill.v1.Join/GetKeys", Access::Open),
    ("/tidemill.v1.Join/Enroll", Access::Open),
    (RECORDS, Access::TaskManager),
    ("/health", Access::Open),
    ("/ready", Access::Open),
    ("/metrics", Access::Monitor),
    ("/raft", Access::Viewer),
    ("/checksum", Access::Viewer),
    ("/raftlog", Access::Admin),
    ("/failpoints", Access::Admin),
    ("/failpoints/{name}", Access::Admin),
    // The dashboard's own files hold no data, and include the login form.
    ("/", Access::Open),
    ("/ui", Access::Open),
    ("/ui/", Access::Open),
    ("/ui/{*rest}", Access::Open),
    // REST handlers that act or show logs also check the job's owner, or need an administrator.
    ("/flink/", Access::Viewer),
    ("/flink/{*rest}", Access::Viewer),
    ("/config", Access::Viewer),
    ("/overview", Access::Viewer),
    ("/jobs", Access::Viewer),
    ("/jobs/{*rest}", Access::Viewer),
    ("/jobmanager/{*rest}", Access::Viewer),
    ("/taskmanagers", Access::Viewer),
    ("/taskmanagers/{*rest}", Access::Viewer),
    ("/jars", Access::Viewer),
    ("/jars/{*rest}", Access::Viewer),
    ("/applications/{*rest}", Access::Viewer),
    ("/datasets", Access::Viewer),
    ("/datasets/{*rest}", Access::Viewer),
    ("/cluster", Access::Viewer),
    ("/savepoint-disposal", Access::Viewer),
    ("/savepoint-disposal/{*rest}", Access::Viewer),
    ("/v1/{*rest}", Access::Viewer),
];

impl Access {
    pub fn of(path: &str) -> Self {
        let matches =
            |listed: &str| listed.split_once('{').map_or(path == listed, |(start, _)| path.starts_with(start));
        TABLE.iter().find(|(listed, _)| matches(listed)).map_or(Self::Coordinator, |(_, access)| *access)
    }

    #[must_use]
    pub fn admits(self, caller: &Caller) -> bool {
        match caller {
            // A coordinator holds the CA's key, and the own user can read it.
            Caller::Local | Caller::Anonymous | Caller::Member(Member { role: MemberRole::Coordinator, .. }) => true,
            Caller::Member(_) => matches!(self, Self::Open | Self::Monitor | Self::Blobs | Self::TaskManager),
            Caller::User { role, .. } => self.role().is_some_and(|needed| *role >= needed),
            Caller::Stranger => self == Self::Open,
        }
    }

    /// Returns the role that a user needs, or `None` if only members are admitted.
    pub(crate) fn role(self) -> Option<Role> {
        match self {
            Self::Open | Self::Monitor | Self::Viewer => Some(Role::Viewer),
            Self::Submitter | Self::JobOwner | Self::Blobs => Some(Role::Submitter),
            Self::Admin => Some(Role::Admin),
            Self::TaskManager | Self::Coordinator => None,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Caller {
    /// Identified by a certificate.
    Member(Member),
    /// Identified by a token.
    User { name: String, role: Role },
    /// The server's own user on the server's machine, identified by the kernel.
    Local,
    /// Unidentified, and admitted because of `--insecure`.
    Anonymous,
    /// Unidentified.
    Stranger,
}

impl fmt::Display for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Member(member) => member.fmt(f),
            Self::User { name, .. } => f.write_str(name),
            Self::Local => f.write_str(LOCAL),
            Self::Anonymous | Self::Stranger => f.write_str(ANONYMOUS),
        }
    }
}
