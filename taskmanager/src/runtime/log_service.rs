//! Answers clients' log requests over a separate stream to the leader.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tidemill_model::log::LogPlace;
use tidemill_proto::pb::log_message::Message;
use tidemill_proto::pb::task_manager_client::TaskManagerClient;
use tidemill_proto::{convert, pb};
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use tonic::transport::Channel;
use tracing::debug;

use super::logs::JobLogStore;

/// Maximum log data per answer, far below any message limit.
const PIECE_BYTES: u64 = 256 << 10;

/// Delay before reopening a broken stream within a session.
const AGAIN: Duration = Duration::from_secs(1);

/// Serves the current leader's log requests. The session drops this future when it ends.
pub(crate) async fn serve(
    mut client: TaskManagerClient<Channel>,
    task_manager: Bytes,
    logs: Arc<JobLogStore>,
) -> Infallible {
    loop {
        let ended = answer_all(&mut client, &task_manager, &logs).await;
        debug!(?ended, "the stream for logs has ended");
        tokio::time::sleep(AGAIN).await;
    }
}

async fn answer_all(
    client: &mut TaskManagerClient<Channel>,
    task_manager: &Bytes,
    logs: &Arc<JobLogStore>,
) -> Result<(), Status> {
    let (answers, queue) = mpsc::channel(1);
    let message = |message| pb::LogMessage { message: Some(message) };
    // Does not block, because the queue is empty.
    let _first = answers.send(message(Message::TaskManagerId(task_manager.clone()))).await;
    let mut questions = client.serve_logs(ReceiverStream::new(queue)).await?.into_inner();
    while let Some(question) = questions.message().await? {
        let logs = Arc::clone(logs);
        let answer = spawn_blocking(move || answer(&logs, &question)).await;
        let answer = answer.unwrap_or_else(|error| failed(error.to_string()));
        if answers.send(message(Message::Answer(answer))).await.is_err() {
            break;
        }
    }
    Ok(())
}

fn failed(reason: String) -> pb::LogAnswer {
    pb::LogAnswer { failure: Some(reason), ..pb::LogAnswer::default() }
}

fn answer(logs: &JobLogStore, question: &pb::LogQuestion) -> pb::LogAnswer {
    let job = match convert::job_id(&question.job, "LogQuestion.job") {
        Ok(job) => job,
        Err(error) => return failed(error.to_string()),
    };
    let answer = match question.place.map(LogPlace::try_from) {
        None => logs.list(job).map(|logs| {
            let logs = logs.into_iter().map(Into::into).collect();
            pb::LogAnswer { logs, ..pb::LogAnswer::default() }
        }),
        Some(Err(error)) => return failed(error.to_string()),
        Some(Ok(place)) => logs.read(job, place, PIECE_BYTES).map(|(offset, data)| {
            let piece = Some(pb::LogPiece { offset, data: data.into() });
            pb::LogAnswer { piece, ..pb::LogAnswer::default() }
        }),
    };
    answer.unwrap_or_else(|error| failed(format!("cannot read the log files: {error}")))
}
