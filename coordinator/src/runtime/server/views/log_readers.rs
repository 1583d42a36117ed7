//! The queues of requests for logs, one for each task manager that serves them.

use std::collections::BTreeMap;
use std::time::Duration;

use tidemill_model::id::TaskManagerId;
use tidemill_proto::pb;
use tokio::sync::{mpsc, oneshot, watch};

/// Queue length per task manager, which answers requests sequentially. Clients wait when the queue is full.
const QUESTIONS_MAX: usize = 16;

/// Time limit for a task manager's response. It tolerates a slow disk, but reports a hung disk to the client.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// Time to wait for a task manager to open its log stream after its session starts.
const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(1);

/// A queued request to a task manager.
pub(crate) struct LogRequest {
    pub(crate) question: pb::LogQuestion,
    pub(crate) reply: oneshot::Sender<pb::LogAnswer>,
}

/// Request queues of the task managers with a log stream to this coordinator.
#[derive(Default)]
pub(crate) struct LogStreamRegistry(watch::Sender<BTreeMap<TaskManagerId, mpsc::Sender<LogRequest>>>);

impl LogStreamRegistry {
    /// Registers a task manager's stream, and ends its previous stream.
    pub(crate) fn enter(&self, task_manager: TaskManagerId) -> mpsc::Receiver<LogRequest> {
        let (sender, inbox) = mpsc::channel(QUESTIONS_MAX);
        self.0.send_modify(|readers| {
            readers.retain(|_, reader| !reader.is_closed());
            readers.insert(task_manager, sender);
        });
        inbox
    }

    /// Sends a request to a task manager and waits for the response.
    pub(crate) async fn ask(
        &self,
        task_manager: TaskManagerId,
        question: pb::LogQuestion,
    ) -> Result<pb::LogAnswer, String> {
        let mut readers = self.0.subscribe();
        let reader = async {
            let serves = |reader: &mpsc::Sender<LogRequest>| !reader.is_closed();
            let readers = readers.wait_for(|readers| readers.get(&task_manager).is_some_and(serves)).await.ok()?;
            readers.get(&task_manager).cloned()
        };
        let Ok(Some(reader)) = tokio::time::timeout(ARRIVAL_TIMEOUT, reader).await else {
            return Err("the task manager serves no logs yet; try again".to_owned());
        };
        let (reply, answer) = oneshot::channel();
        let answered = async {
            reader.send(LogRequest { question, reply }).await.ok()?;
            answer.await.ok()
        };
        match tokio::time::timeout(ANSWER_TIMEOUT, answered).await {
            Err(_) => Err(format!("no answer within {ANSWER_TIMEOUT:?}")),
            Ok(None) => Err("the task manager disconnected".to_owned()),
            Ok(Some(pb::LogAnswer { failure: Some(failure), .. })) => Err(failure),
            Ok(Some(answer)) => Ok(answer),
        }
    }
}
