//! The leader's accesses to the checkpoint storage.
//!
//! Models `coordinator/src/runtime/leader/storage.rs`.

use tidemill_coordinator::engine::leader::{JobMasterEvent, SharedFolderMarkers, StorageResponse};
use tidemill_coordinator::engine::replicated::Garbage;
use tidemill_model::id::{JobId, LeaderEpoch};

use super::clock::{MILLISECOND, SECOND, Time};
use super::event::{Actor, ActorMessage, Event, StorageRequest};
use super::fact::ObservedEvent;
use super::network::Process;
use super::raft::Node;
use super::sickness::{SLOW_ACCESS, StorageFault};
use super::world::World;

/// Time for which a leader retries a metadata write that its own storage refuses. A fit follower takes over meanwhile.
const DESCRIBE_RETRIES: Time = 10 * SECOND;

/// Time for which a leader looks for the executors' files.
const FILE_SEARCH: Time = 1200 * MILLISECOND;

const AGAIN: Time = 300 * MILLISECOND;

impl World {
    pub(super) fn ask_storage(&mut self, node: Node, epoch: LeaderEpoch, job: JobId, request: StorageRequest) {
        let delay = self.moment();
        let boot = self.coordinators[node].life.boot;
        self.after(delay, Event::AskStorage { node, boot, epoch, job, request, since: self.now });
    }

    pub(super) fn access_storage(
        &mut self,
        node: Node,
        boot: u64,
        epoch: LeaderEpoch,
        job: JobId,
        request: StorageRequest,
        since: Time,
    ) {
        if !self.coordinators[node].life.is(boot) {
            return;
        }
        let fault = self.storage_fault(Process::Coordinator(node), job);
        let state = &self.coordinators[node].state;
        let awaited = state.jobs.get(&job).filter(|job| state.epoch == epoch && job.goes_on().is_some());
        let timeout = awaited.and_then(|job| job.spec.settings.checkpointing.as_ref()).map(|settings| settings.timeout);
        let duration = match (fault, &request) {
            (Some(StorageFault::Hanging), _) => Time::MAX,
            (Some(StorageFault::Slow), _) => SLOW_ACCESS,
            (Some(StorageFault::ReadOnly), StorageRequest::Describe(..)) if awaited.is_some() => DESCRIBE_RETRIES,
            // The owner's file is missing.
            (Some(StorageFault::Empty), StorageRequest::Describe(..)) => timeout.unwrap_or_default().as_secs() * SECOND,
            (None, StorageRequest::Describe(.., marks)) if !self.sees_all(job, marks) => FILE_SEARCH,
            _ => 0,
        };
        if self.now - since < duration {
            return self.after(AGAIN, Event::AskStorage { node, boot, epoch, job, request, since });
        }
        let is_refused = matches!(fault, Some(StorageFault::ReadOnly | StorageFault::Empty));
        let answer = self.storage_answer(job, request, is_refused);
        self.post(node, epoch, Actor::Master(job), ActorMessage::Master(JobMasterEvent::StorageAnswered(answer)));
    }

    fn storage_answer(&mut self, job: JobId, request: StorageRequest, is_refused: bool) -> StorageResponse {
        let is_flaky = self.nemesis.active && !self.plan.has_deadlines();
        match request {
            StorageRequest::Describe(id, ..) if is_refused || self.storage.removed.contains(&job) => {
                StorageResponse::Described(id, Err("the leader cannot use the folder".to_owned()))
            }
            StorageRequest::Describe(id, _, marks) if !self.sees_all(job, &marks) => {
                StorageResponse::Described(id, Err("a task manager sees a different folder".to_owned()))
            }
            StorageRequest::Describe(id, ..) if is_flaky && self.random.chance(20) => {
                // This failure restarts the tasks if the job tolerates no failed checkpoint.
                self.watch.observe(&ObservedEvent::WorkersDisturbed { job: Some(job) });
                StorageResponse::Described(id, Err("the storage is full".to_owned()))
            }
            StorageRequest::Describe(id, metadata, _) => {
                self.storage.describe(job, id, metadata);
                StorageResponse::Described(id, Ok(()))
            }
            _ if is_refused || is_flaky && self.random.chance(100) => StorageResponse::Failed,
            StorageRequest::List => StorageResponse::Listed(self.storage.files_of(job)),
            StorageRequest::Delete(garbage) => {
                let paths = match &garbage {
                    Garbage::Files(paths) => paths.clone(),
                    Garbage::Folder => {
                        self.storage.removed.insert(job);
                        self.storage.files_of(job)
                    }
                };
                self.storage.delete(job, &paths);
                self.note(&ObservedEvent::Deleted { job, paths: &paths });
                StorageResponse::Deleted(garbage)
            }
        }
    }

    fn sees_all(&self, job: JobId, marks: &SharedFolderMarkers) -> bool {
        marks.unseen.values().flatten().all(|path| self.storage.has(job, path))
    }
}
