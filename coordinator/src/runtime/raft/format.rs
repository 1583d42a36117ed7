//! The on-disk format of the Raft log, independent of openraft's types.
//!
//! A value is `crc32 (4 bytes, big-endian) | version | postcard of one of the structs below`. The checksum covers the
//! remaining bytes. Golden tests pin the encoding, so a change to them is a format change.

use std::collections::{BTreeMap, BTreeSet};

use openraft::EntryPayload;
use openraft::entry::RaftEntry;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tidemill_model::id::{ClusterId, NodeId};

use super::member::Member;
use super::types::{Committed, Entry, LogId, Membership, SnapshotMeta, StoredMembership, Vote};
use crate::engine::replicated::Command;
use crate::runtime::codec;

const CHECKSUM_BYTES: usize = 4;

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("cannot decode {what}: checksum mismatch in {length} bytes; the data is damaged")]
    Checksum { what: &'static str, length: usize },
    #[error("cannot decode {what}: the value has disappeared from the disk")]
    Missing { what: &'static str },
    #[error(transparent)]
    Codec(#[from] codec::Error),
    #[error("cannot decode {what}: invalid membership: {reason}")]
    Membership { what: &'static str, reason: String },
}

/// Encodes a value with its version and checksum.
pub(crate) fn seal<T: Serialize>(value: &T) -> Vec<u8> {
    seal_bytes(&codec::encode(value))
}

/// Prepends a checksum to bytes that already carry their version.
pub(crate) fn seal_bytes(body: &[u8]) -> Vec<u8> {
    let mut sealed = Vec::with_capacity(CHECKSUM_BYTES + body.len());
    sealed.extend_from_slice(&crc32fast::hash(body).to_be_bytes());
    sealed.extend_from_slice(body);
    sealed
}

/// Verifies and decodes a sealed value. `what` names the value in errors.
pub(crate) fn open<T: DeserializeOwned>(what: &'static str, sealed: &[u8]) -> Result<T, Error> {
    Ok(codec::decode(what, open_bytes(what, sealed)?)?)
}

/// Verifies the checksum and returns the bytes after it.
pub(crate) fn open_bytes<'a>(what: &'static str, sealed: &'a [u8]) -> Result<&'a [u8], Error> {
    let damaged = || Error::Checksum { what, length: sealed.len() };
    let (checksum, body) = sealed.split_at_checked(CHECKSUM_BYTES).ok_or_else(damaged)?;
    if crc32fast::hash(body).to_be_bytes() == checksum { Ok(body) } else { Err(damaged()) }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DurableLogOwner {
    pub(crate) cluster: ClusterId,
    pub(crate) node: NodeId,
}

/// A replica's count of durable writes, with the id of the process run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DurableWriteCount {
    pub(crate) run: u64,
    pub(crate) writes: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DurableVote {
    pub(crate) term: u64,
    pub(crate) node: u64,
    pub(crate) committed: bool,
}

impl From<&Vote> for DurableVote {
    fn from(vote: &Vote) -> Self {
        Self { term: vote.leader_id.term, node: vote.leader_id.voted_for, committed: vote.committed }
    }
}

impl From<DurableVote> for Vote {
    fn from(vote: DurableVote) -> Self {
        if vote.committed { Self::new_committed(vote.term, vote.node) } else { Self::new(vote.term, vote.node) }
    }
}

/// A log position. With standard leader ids, a term has at most one leader, so no node id is needed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DurableLogId {
    pub(crate) term: u64,
    pub(crate) index: u64,
}

impl From<LogId> for DurableLogId {
    fn from(id: LogId) -> Self {
        Self { term: **id.committed_leader_id(), index: id.index() }
    }
}

impl From<DurableLogId> for LogId {
    fn from(id: DurableLogId) -> Self {
        Self::new(Committed::new(id.term), id.index)
    }
}

/// One voter set, or two during joint consensus, and the addresses of all members.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct DurableMembership {
    pub(crate) configs: Vec<BTreeSet<u64>>,
    pub(crate) nodes: BTreeMap<u64, Member>,
}

impl From<&Membership> for DurableMembership {
    fn from(membership: &Membership) -> Self {
        Self {
            configs: membership.get_joint_config().clone(),
            nodes: membership.nodes().map(|(id, member)| (*id, member.clone())).collect(),
        }
    }
}

impl DurableMembership {
    fn restore(self, what: &'static str) -> Result<Membership, Error> {
        if self.configs.is_empty() && self.nodes.is_empty() {
            return Ok(Membership::default());
        }
        Membership::new(self.configs, self.nodes).map_err(|error| Error::Membership { what, reason: error.to_string() })
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DurableEntry {
    pub(crate) id: DurableLogId,
    pub(crate) payload: DurablePayload,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum DurablePayload {
    Blank,
    Command(Command),
    Membership(DurableMembership),
}

impl From<&Entry> for DurableEntry {
    fn from(entry: &Entry) -> Self {
        let payload = match &entry.payload {
            EntryPayload::Blank => DurablePayload::Blank,
            EntryPayload::Normal(command) => DurablePayload::Command(command.clone()),
            EntryPayload::Membership(membership) => DurablePayload::Membership(membership.into()),
        };
        Self { id: entry.log_id.into(), payload }
    }
}

impl DurableEntry {
    pub(crate) fn seal(&self) -> Vec<u8> {
        seal_bytes(&codec::encode(self))
    }

    pub(crate) fn restore(self) -> Result<Entry, Error> {
        let payload = match self.payload {
            DurablePayload::Blank => EntryPayload::Blank,
            DurablePayload::Command(command) => EntryPayload::Normal(command),
            DurablePayload::Membership(membership) => EntryPayload::Membership(membership.restore("log entry")?),
        };
        Ok(Entry::new(self.id.into(), payload))
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct DurableSnapshotMeta {
    pub(crate) last_log_id: Option<DurableLogId>,
    pub(crate) membership_log_id: Option<DurableLogId>,
    pub(crate) membership: DurableMembership,
}

impl From<&SnapshotMeta> for DurableSnapshotMeta {
    fn from(meta: &SnapshotMeta) -> Self {
        Self {
            last_log_id: meta.last_log_id.map(DurableLogId::from),
            membership_log_id: meta.last_membership.log_id().map(DurableLogId::from),
            membership: meta.last_membership.membership().into(),
        }
    }
}

impl DurableSnapshotMeta {
    pub(crate) fn restore(self) -> Result<SnapshotMeta, Error> {
        let membership = self.membership.restore("snapshot")?;
        Ok(SnapshotMeta {
            last_log_id: self.last_log_id.map(LogId::from),
            last_membership: StoredMembership::new(self.membership_log_id.map(LogId::from), membership),
        })
    }
}

#[cfg(test)]
mod tests;
