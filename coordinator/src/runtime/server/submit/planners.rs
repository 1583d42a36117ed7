//! The requests that this coordinator is planning, and the limits on them.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use tidemill_model::execution::TaskManagerLocation;
use tidemill_model::id::{BlobId, JobId, TaskManagerId};
use tidemill_model::protocol::{PreparationOutcome, TaskManagerMessage};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit, oneshot};

use crate::runtime::server::settings::PlanningSettings;

/// An executor that plans a request.
struct RunningPlanner {
    host: TaskManagerLocation,
    /// The user whose secrets the executor may open.
    user: String,
    /// `None` once the task manager has answered.
    answer: Option<oneshot::Sender<PreparationOutcome>>,
}

/// A semaphore for each name that has requests.
struct Queues<Name> {
    permits: usize,
    by_name: Mutex<BTreeMap<Name, Weak<Semaphore>>>,
}

impl<Name: Ord> Queues<Name> {
    fn new(permits: usize) -> Self {
        Self { permits, by_name: Mutex::default() }
    }

    async fn acquire(&self, name: Name) -> OwnedSemaphorePermit {
        let queue = {
            let mut by_name = self.by_name.lock().unwrap_or_else(PoisonError::into_inner);
            by_name.retain(|_, queue| queue.strong_count() > 0);
            let queue = by_name.get(&name).and_then(Weak::upgrade);
            let queue = queue.unwrap_or_else(|| Arc::new(Semaphore::new(self.permits)));
            by_name.insert(name, Arc::downgrade(&queue));
            queue
        };
        queue.acquire_owned().await.expect("the semaphore is never closed")
    }
}

pub(crate) struct Planners {
    /// One permit for each request that is planned or waits.
    admitted: Semaphore,
    /// One permit for each request that is planned.
    planned: Semaphore,
    /// The share of each user's program in those permits. It leaves some to others, also if the program hangs.
    shares: Queues<(String, BlobId)>,
    /// One permit for each id or key.
    turns: Queues<String>,
    /// By the id under which the task manager runs each planner. No job ever has that id.
    running: Mutex<BTreeMap<JobId, RunningPlanner>>,
}

impl Planners {
    pub(crate) fn new(settings: &PlanningSettings) -> Self {
        Self {
            admitted: Semaphore::new(settings.concurrent_max + settings.waiting_max),
            planned: Semaphore::new(settings.concurrent_max),
            shares: Queues::new((settings.concurrent_max * 3 / 4).max(1)),
            turns: Queues::new(1),
            running: Mutex::default(),
        }
    }

    /// Returns `None` if too many requests wait.
    pub(crate) fn admit(&self) -> Option<SemaphorePermit<'_>> {
        self.admitted.try_acquire().ok()
    }

    /// Waits, in the order of arrival, until another program may be planned.
    pub(crate) async fn permit(&self, user: &str, program: BlobId) -> (OwnedSemaphorePermit, SemaphorePermit<'_>) {
        let share = self.shares.acquire((user.to_owned(), program)).await;
        (share, self.planned.acquire().await.expect("the semaphore is never closed"))
    }

    /// Waits for the end of the earlier requests with this id or key.
    pub(crate) async fn turn(&self, identity: String) -> OwnedSemaphorePermit {
        self.turns.acquire(identity).await
    }

    fn running(&self) -> MutexGuard<'_, BTreeMap<JobId, RunningPlanner>> {
        self.running.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn add(
        &self,
        id: JobId,
        host: TaskManagerLocation,
        user: String,
    ) -> oneshot::Receiver<PreparationOutcome> {
        let (answer, outcome) = oneshot::channel();
        self.running().insert(id, RunningPlanner { host, user, answer: Some(answer) });
        outcome
    }

    pub(crate) fn remove(&self, id: JobId) {
        self.running().remove(&id);
    }

    pub(crate) fn count_on(&self, host: TaskManagerId) -> usize {
        self.running().values().filter(|planner| planner.host.id == host).count()
    }

    /// Returns a planner's user and the name of its task manager, or `None` if `id` is no planner's.
    pub(crate) fn user_and_host(&self, id: JobId) -> Option<(String, String)> {
        self.running().get(&id).map(|planner| (planner.user.clone(), planner.host.name.0.clone()))
    }

    /// Takes a planner's answer. Returns any other message.
    pub(crate) fn take_answer(&self, message: TaskManagerMessage) -> Option<TaskManagerMessage> {
        let TaskManagerMessage::Prepared(report) = message else { return Some(message) };
        let mut running = self.running();
        let Some(planner) = running.get_mut(&report.job) else { return Some(TaskManagerMessage::Prepared(report)) };
        if let Some(answer) = planner.answer.take() {
            // The request may be gone.
            let _ = answer.send(report.outcome);
        }
        None
    }
}
