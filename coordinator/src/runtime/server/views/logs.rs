//! Relays requests for executor logs from the leader to the task managers that store them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use tidemill_model::id::{JobId, TaskManagerId, TaskManagerName};
use tidemill_proto::pb::log_message::Message;
use tidemill_proto::{convert, pb};
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::log_readers::LogRequest;
use crate::engine::replicated::ClusterState;
use crate::runtime::leader::LeaderHandle;
use crate::runtime::replicated_log::ReplicatedLog;
use crate::runtime::server::node::{Node, Replica};
use crate::runtime::server::refusal;
use crate::runtime::server::security::CallerContext;
use crate::runtime::spawn::spawn;

/// Time limit for the stream's first message, which identifies the task manager.
const HELLO_TIMEOUT: Duration = Duration::from_secs(10);

/// Serves a task manager's log stream, with one request in flight at a time.
pub(crate) async fn serve(
    node: &Node,
    call: &CallerContext,
    mut answers: Streaming<pb::LogMessage>,
) -> Result<ReceiverStream<Result<pb::LogQuestion, Status>>, Status> {
    let (_, handle) = node.leading()?;
    let first = tokio::time::timeout(HELLO_TIMEOUT, answers.message()).await;
    let first =
        first.map_err(|_| refusal::user("cannot serve logs: the task manager did not send its id in time"))??;
    let Some(Message::TaskManagerId(id)) = first.and_then(|first| first.message) else {
        return Err(refusal::user("cannot serve logs: the first message lacks the task manager's id"));
    };
    let id = convert::task_manager_id(&id, "LogMessage.task_manager_id")?;
    if call.task_manager().is_some()
        && let Some(known) = handle.task_managers().await.iter().find(|known| known.location.id == id)
    {
        node.check_task_manager(call, &known.location.name.0)?;
    }
    let inbox = node.log_readers().enter(id);
    let (questions, outbound) = mpsc::channel(1);
    spawn("logs", pump(inbox, questions, answers, node.stopping()));
    Ok(ReceiverStream::new(outbound))
}

async fn pump(
    mut inbox: mpsc::Receiver<LogRequest>,
    questions: mpsc::Sender<Result<pb::LogQuestion, Status>>,
    mut answers: Streaming<pb::LogMessage>,
    mut stopping: watch::Receiver<bool>,
) {
    loop {
        let asked = tokio::select! {
            biased;
            _ = stopping.wait_for(|stopping| *stopping) => return,
            () = questions.closed() => return,
            asked = inbox.recv() => asked,
        };
        let Some(LogRequest { question, reply }) = asked else { return };
        if questions.send(Ok(question)).await.is_err() {
            return;
        }
        // Responses are matched by order, so read this response even if the caller has stopped waiting.
        let Ok(Some(pb::LogMessage { message: Some(Message::Answer(answer)) })) = answers.message().await else {
            return;
        };
        let _gone = reply.send(answer);
    }
}

/// Lists a job's logs by task manager.
pub(crate) async fn list(
    node: &Node,
    (replica, handle): (Replica, LeaderHandle),
    request: pb::ListLogsRequest,
) -> Result<pb::ListLogsResponse, Status> {
    let job = convert::job_id(&request.job_id, "ListLogsRequest.job_id")?;
    let here: BTreeMap<TaskManagerName, TaskManagerId> =
        handle.task_managers().await.into_iter().map(|known| (known.location.name, known.location.id)).collect();
    let question = pb::LogQuestion { job: request.job_id, place: None };
    let ask = |(name, &id): (&TaskManagerName, &TaskManagerId)| {
        let task_manager = name.0.clone();
        let question = question.clone();
        async move {
            let (logs, unavailable) = match node.log_readers().ask(id, question).await {
                Ok(answer) => (answer.logs, None),
                Err(reason) => (Vec::new(), Some(reason)),
            };
            pb::TaskManagerLogs { task_manager, logs, unavailable }
        }
    };
    let mut task_managers = join_all(here.iter().map(ask)).await;
    let scheduled = replica.log.state().read(|state| scheduled(state, job));
    let missing = scheduled.into_iter().filter(|name| !here.contains_key(name));
    task_managers.extend(missing.map(|name| pb::TaskManagerLogs {
        task_manager: name.0,
        logs: Vec::new(),
        unavailable: Some("the task manager is not connected; retry when it is back".to_owned()),
    }));
    Ok(pb::ListLogsResponse { task_managers })
}

/// Returns the task managers in a job's latest schedule.
fn scheduled(state: &ClusterState, job: JobId) -> BTreeSet<TaskManagerName> {
    let schedule = state.jobs.get(&job).and_then(|job| job.schedule.as_ref());
    let locations = schedule.into_iter().flat_map(|schedule| schedule.task_managers.values());
    locations.map(|location| location.name.clone()).collect()
}

/// Reads a chunk of one log.
pub(crate) async fn read(
    node: &Node,
    handle: LeaderHandle,
    request: pb::ReadLogRequest,
) -> Result<pb::LogPiece, Status> {
    let pb::ReadLogRequest { job_id, task_manager: name, place } = request;
    let refuse = |reason: &str| {
        let message = format!("cannot read a log of task manager {name}: {reason}");
        convert::status(pb::ErrorKind::NotFound, message, None)
    };
    let place = place.ok_or(convert::Error::Missing { field: "ReadLogRequest.place" })?;
    let here = handle.task_managers().await.into_iter().find(|known| known.location.name.0 == name);
    let id = here.ok_or_else(|| refuse("the task manager is not connected"))?.location.id;
    let answer = node.log_readers().ask(id, pb::LogQuestion { job: job_id, place: Some(place) }).await;
    answer.map_err(|reason| refuse(&reason))?.piece.ok_or_else(|| refuse("the task manager sent an unexpected answer"))
}
