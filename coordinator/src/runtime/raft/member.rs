//! A coordinator's record in the replicated membership.

use serde::{Deserialize, Serialize};

/// A coordinator's name and addresses.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Member {
    /// `coordinator.name`.
    pub name: String,
    /// `host:port` for the other coordinators.
    pub raft_address: String,
    /// `host:port` for clients and task managers.
    pub client_address: String,
}
