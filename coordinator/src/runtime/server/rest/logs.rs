//! A job's logs, for its owner.

use schemars::JsonSchema;
use serde::Serialize;
use tidemill_model::id::JobId;
use tidemill_model::log::{JobLog, LogPlace};
use tidemill_proto::{convert, pb};
use tonic::Status;

use super::context::{Context, not_found};
use crate::runtime::server::views::logs;

/// Bytes from a log's end that a read without an offset returns.
const TAIL_BYTES: u64 = 64 << 10;

#[derive(Debug, Default, Serialize, JsonSchema)]
pub(super) struct LogList {
    pub(super) logs: Vec<ListedLog>,
    /// Why the logs of some task managers are missing.
    unavailable: Vec<String>,
}

#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct ListedLog {
    /// Names the log in its job, such as `0.stderr@w1`.
    pub(super) name: String,
    pub(super) task_manager: String,
    attempt: u32,
    stream: String,
    /// The number of bytes ever written.
    pub(super) size: u64,
    #[serde(skip)]
    log: JobLog,
}

#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct LogPage {
    /// The offset of `text`. It exceeds the requested offset if earlier bytes were discarded.
    pub(super) offset: u64,
    /// The offset of the next page.
    next: u64,
    pub(super) text: String,
}

pub(super) async fn list(context: &Context<'_>, job: JobId) -> Result<LogList, Status> {
    context.node.check_owner(context.call, job)?;
    let request = pb::ListLogsRequest { job_id: convert::uuid_bytes(job.0) };
    let answer = logs::list(context.node, (context.replica.clone(), context.handle.clone()), request).await?;
    let mut list = LogList::default();
    for pb::TaskManagerLogs { task_manager, logs, unavailable } in answer.task_managers {
        list.unavailable
            .extend(unavailable.map(|reason| format!("cannot read logs of task manager {task_manager}: {reason}")));
        for log in logs {
            let log = JobLog::try_from(log)?;
            let (attempt, stream, task_manager) = (log.attempt.0, log.stream.to_string(), task_manager.clone());
            list.logs.push(ListedLog {
                name: format!("{attempt}.{stream}@{task_manager}"),
                task_manager,
                attempt,
                stream,
                size: log.end,
                log,
            });
        }
    }
    Ok(list)
}

/// Reads one page from `offset`, or the log's end.
pub(super) async fn read(
    context: &Context<'_>,
    job: JobId,
    name: &str,
    offset: Option<u64>,
) -> Result<LogPage, Status> {
    let listed = list(context, job).await?.logs.into_iter().find(|log| log.name == name);
    let ListedLog { task_manager, log, .. } =
        listed.ok_or_else(|| not_found(format!("cannot find log {name:?} of job {job}")))?;
    let offset = offset.unwrap_or(log.end.saturating_sub(TAIL_BYTES));
    let place = Some(LogPlace { attempt: log.attempt, stream: log.stream, offset }.into());
    let request = pb::ReadLogRequest { job_id: convert::uuid_bytes(job.0), task_manager, place };
    let piece = logs::read(context.node, context.handle.clone(), request).await?;
    let whole = tidemill_model::log::whole_characters(&piece.data);
    let offset = piece.offset.max(offset);
    Ok(LogPage { offset, next: offset + whole.len() as u64, text: String::from_utf8_lossy(whole).into_owned() })
}
