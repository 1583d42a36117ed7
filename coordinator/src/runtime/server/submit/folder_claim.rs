//! Gives a new job's checkpoint folder its owner file, by which all servers later recognize the folder.
//!
//! The leader's own mount may be broken or missing. So its file counts once a majority of the voters sees it. Otherwise
//! each follower tries. If one succeeds, the leader fails its next checks and hands over. If none does, the coordinators
//! share no folder, and the leader's own outcome stands.

use std::pin::pin;
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use tidemill_model::id::{JobId, NodeId};
use tidemill_model::savepoint::OWNER;
use tidemill_proto::{convert, pb};
use tidemill_storage::{CheckpointStorage, JobStorage, RetryBudget};
use tokio::sync::{Semaphore, oneshot};
use tokio::time::timeout;

use crate::runtime::leader::storage;
use crate::runtime::raft::raft_client;
use crate::runtime::server::node::Replica;
use crate::runtime::server::programs::blob_exchange::addressed;
use crate::runtime::spawn::spawn;

/// Time for the leader's own step, before the followers try too.
const STEP_TIMEOUT: Duration = Duration::from_millis(800);

/// Time for a follower's answer. A new TLS connection takes four round trips, and older clients wait 3 s for the whole
/// submission.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// Reads by which a slow leader tells a hanging mount from one slow access.
const SECOND_LOOKS: usize = 3;

/// A quarter of the runtime's blocking threads.
static VISITS: Semaphore = Semaphore::const_new(128);

/// The coordinator that can use a folder.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Claimant {
    Leader,
    /// No majority shares a folder at that path.
    LeaderAlone,
    /// The leader cannot use it.
    Follower(NodeId),
}

/// Whether any follower sees the owner file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sighting {
    Seen,
    Unseen,
    /// None has seen it, but one does not answer.
    InDoubt,
}

/// The owner file in `directory/job`. For a savepoint's folder and the default folder, another id stands for the job.
#[derive(Clone)]
pub(crate) struct FolderClaim {
    pub(crate) replica: Replica,
    pub(crate) directory: String,
    pub(crate) job: JobId,
}

impl FolderClaim {
    pub(crate) async fn claim(&self) -> Result<Claimant, String> {
        let leader = self.replica.node;
        let own = self.claim_here().shared();
        let has_written = timeout(STEP_TIMEOUT, own.clone()).await == Ok(Ok(()));
        if has_written && self.is_seen_by_majority(&[leader]).await != Some(false) {
            return Ok(Claimant::Leader);
        }
        if has_written {
            self.release().await;
            return match self.claim_by_follower().await {
                Some(follower) => Ok(Claimant::Follower(follower)),
                None => self.claim_here().await.map(|()| Claimant::LeaderAlone),
            };
        }
        // The storage may just be slow for all.
        let mut others = pin!(self.claim_by_follower());
        tokio::select! {
            biased;
            Ok(()) = own.clone() => Ok(Claimant::Leader),
            Some(follower) = &mut others => {
                let is_only_slow = own.peek().is_none() && self.sees_owner_promptly().await;
                Ok(if is_only_slow { Claimant::Leader } else { Claimant::Follower(follower) })
            }
            else => own.await.map(|()| Claimant::Leader),
        }
    }

    async fn sees_owner_promptly(&self) -> bool {
        let looks: FuturesUnordered<_> = (0..SECOND_LOOKS).map(|_| self.clone().visit(false)).collect();
        timeout(STEP_TIMEOUT, looks.any(|seen| std::future::ready(seen == Ok(true)))).await == Ok(true)
    }

    pub(crate) async fn ask_followers(&self) -> Sighting {
        let mut answers: FuturesUnordered<_> = self.followers().map(|id| self.ask(id, false)).collect();
        let mut sighting = Sighting::Unseen;
        while let Some(answer) = answers.next().await {
            match answer {
                Some(true) => return Sighting::Seen,
                Some(false) => {}
                None => sighting = Sighting::InDoubt,
            }
        }
        sighting
    }

    async fn claim_by_follower(&self) -> Option<NodeId> {
        let mut writers = Vec::new();
        for follower in self.followers() {
            if self.ask(follower, true).await == Some(true) {
                writers.push(follower);
                if self.is_seen_by_majority(&writers).await == Some(true) {
                    return Some(follower);
                }
            }
        }
        None
    }

    /// Judges the last writer's file. An earlier writer is no witness, because it sees its own. Returns `None` if too few
    /// voters answer.
    async fn is_seen_by_majority(&self, writers: &[NodeId]) -> Option<bool> {
        let quorum = self.replica.log.voters().len() / 2 + 1;
        let mut answers: FuturesUnordered<_> =
            self.followers().filter(|id| !writers.contains(id)).map(|id| self.ask(id, false)).collect();
        let mut seeing = 1;
        let mut missing = 0;
        while seeing < quorum && missing < quorum {
            let answer = answers.next().await?;
            seeing += usize::from(answer == Some(true));
            missing += usize::from(answer == Some(false));
        }
        Some(seeing >= quorum)
    }

    fn followers(&self) -> impl Iterator<Item = NodeId> {
        self.replica.log.voters().into_iter().filter(|id| *id != self.replica.node)
    }

    /// Tells whether a follower sees the owner file; `None` if it cannot say.
    async fn ask(&self, follower: NodeId, claim: bool) -> Option<bool> {
        let log = &self.replica.log;
        let mut client = raft_client(log.channels(), &log.members().remove(&follower)?.raft_address)?;
        let request =
            pb::JobFolderRequest { directory: self.directory.clone(), job: convert::uuid_bytes(self.job.0), claim };
        let answer =
            timeout(ANSWER_TIMEOUT, client.visit_job_folder(addressed(request, (self.replica.cluster, follower))))
                .await;
        Some(answer.ok()?.ok()?.into_inner().is_owned)
    }

    /// Answers another coordinator, and tells whether this one sees the owner file. A visit to a hanging mount holds a
    /// thread long after its caller has given up, so only a few run at once.
    pub(crate) async fn visit(self, claim: bool) -> Result<bool, String> {
        let permit = VISITS.try_acquire().map_err(|_| "too many earlier visits to checkpoint folders still hang")?;
        let (answer, answered) = oneshot::channel();
        spawn("visit-folder", async move {
            let is_owned = if claim { self.claim_here().await.map(|()| true) } else { self.is_owned_here().await };
            drop(permit);
            drop(answer.send(is_owned));
        });
        answered.await.map_err(|error| error.to_string())?
    }

    async fn claim_here(&self) -> Result<(), String> {
        storage::check(&self.directory).await?;
        let folder = self.folder()?;
        match folder.owner().await.map_err(|error| error.to_string())? {
            Some(owner) if owner == self.replica.cluster => Ok(()),
            Some(owner) => Err(format!("{} belongs to cluster {owner}; use a new job id", folder.url())),
            None => folder.set_owner(self.replica.cluster).await.map_err(|error| error.to_string()),
        }
    }

    async fn is_owned_here(&self) -> Result<bool, String> {
        Ok(self.folder()?.owner().await.map_err(|error| error.to_string())? == Some(self.replica.cluster))
    }

    /// Removes the owner file that this coordinator sees. A failure leaves only that small file.
    pub(crate) async fn release(&self) {
        if let Ok(folder) = self.folder() {
            drop(timeout(STEP_TIMEOUT, folder.delete(&[OWNER.to_owned()])).await);
        }
    }

    fn folder(&self) -> Result<JobStorage, String> {
        let storage = CheckpointStorage::at(&self.directory, RetryBudget::Short);
        Ok(storage.map_err(|error| error.to_string())?.job(self.job))
    }
}
