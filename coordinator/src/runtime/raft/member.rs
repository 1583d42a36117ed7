//! A coordinator's record in the replicated membership.

use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Member {
    /// `coordinator.name`.
    pub name: String,
    pub raft_address: String,
    pub client_address: String,
}
