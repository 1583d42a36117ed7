//! Votes, durable before an election is decided by them. A candidate waits a tenth of a second for votes, and many a disk
//! needs longer for a sync. So a replica that would vote for a candidate reserves the term on its disk before it says so:
//! after a restart it takes part in no election up to that term, whatever it had promised, and a vote in a reserved term needs
//! no sync of its own.

use std::io;

use rocksdb::WriteBatch;
use tidemill_failpoint::FailPoint;
use tidemill_model::id::NodeId;

use super::format::{self, DurableVote};
use super::storage::{META, Storage, WeakStorage};
use super::types::Vote;
use crate::runtime::spawn::spawn;

const VOTE: &str = "vote";

impl Storage {
    /// The newest vote. One that names this replica itself and no leader may only reserve its term.
    pub(super) fn vote(&self) -> io::Result<Option<Vote>> {
        Ok(self.get::<DurableVote>(VOTE, VOTE)?.map(Vote::from))
    }

    /// Writes a vote; it outlives a power cut when this returns.
    pub(super) async fn save_vote(&self, vote: &Vote) -> io::Result<()> {
        if self.write_vote(vote, |written, term| written <= term)? {
            return Ok(());
        }
        self.sync_term(vote.leader_id.term).await
    }

    async fn reserve(&self, node: NodeId, term: u64) -> io::Result<()> {
        // The replica itself is the one for whom it never votes by request.
        if self.write_vote(&Vote::new(term, node.0), |written, term| written < term)? {
            return Ok(());
        }
        self.sync_term(term).await
    }

    /// Writes the vote if it may follow the term that is written. Whether its term is on the disk already.
    fn write_vote(&self, vote: &Vote, may_follow: impl Fn(u64, u64) -> bool) -> io::Result<bool> {
        // Held while it is written: a reservation must never take the place of a vote.
        let reserved = self.reserved_term();
        let term = vote.leader_id.term;
        let written = self.vote()?.map_or(0, |vote| vote.leader_id.term);
        if may_follow(written, term) {
            let mut batch = WriteBatch::default();
            batch.put_cf(&self.family(META), VOTE, format::seal(&DurableVote::from(vote)));
            self.write_notes_with(&mut batch);
            self.database().write(batch).map_err(|error| self.failed("write vote", &error))?;
        }
        Ok(term <= *reserved)
    }

    async fn sync_term(&self, term: u64) -> io::Result<()> {
        FailPoint::RaftVotePreSync.check()?;
        self.synced().await?;
        {
            let mut reserved = self.reserved_term();
            *reserved = term.max(*reserved);
        }
        FailPoint::RaftVotePostSync.check()
    }
}

/// Reserves terms for one replica.
#[derive(Clone)]
pub(super) struct Reservations {
    pub(super) node: NodeId,
    pub(super) storage: WeakStorage,
}

impl std::fmt::Debug for Reservations {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Reservations").field("node", &self.node).finish_non_exhaustive()
    }
}

impl Reservations {
    /// Waits until this replica can vote in `term` without a sync.
    ///
    /// # Cancel safety
    ///
    /// The term is reserved by a task of its own: who asks again finds it done, however short its patience is.
    pub(super) async fn reserve(&self, term: u64) -> io::Result<()> {
        let closed = || io::Error::other("reserve term: the log is closed");
        let storage = self.storage.upgrade().ok_or_else(closed)?;
        let node = self.node;
        spawn("reserve-term", async move { storage.reserve(node, term).await }).await.map_err(io::Error::other)?
    }
}

#[cfg(test)]
mod tests {
    use tidemill_model::id::ClusterId;
    use uuid::Uuid;

    use super::*;

    #[tokio::test]
    async fn a_reservation_takes_the_place_of_no_vote_and_no_vote_falls_behind_one() {
        let dir = tempfile::tempdir().expect("a temporary folder");
        let storage = Storage::create(dir.path(), ClusterId(Uuid::nil()), NodeId(1)).expect("a fresh folder");
        let stored = || storage.vote().expect("sound");
        let reservations = Reservations { node: NodeId(1), storage: storage.downgrade() };
        storage.save_vote(&Vote::new(4, 2)).await.expect("written");
        reservations.reserve(4).await.expect("written");
        assert_eq!(stored(), Some(Vote::new(4, 2)), "the term has a vote");
        reservations.reserve(6).await.expect("written");
        assert_eq!(stored(), Some(Vote::new(6, 1)));
        storage.save_vote(&Vote::new(5, 3)).await.expect("written");
        assert_eq!(stored(), Some(Vote::new(6, 1)), "a vote in term 6 would be forgotten");
        storage.save_vote(&Vote::new_committed(6, 3)).await.expect("written");
        assert_eq!(stored(), Some(Vote::new_committed(6, 3)));
    }
}
