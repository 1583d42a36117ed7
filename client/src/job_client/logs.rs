//! What the processes of jobs wrote: task managers keep it, and the leader asks them for it.

use std::time::Duration;

use tidemill_model::id::{JobId, TaskManagerName};
use tidemill_model::log::{JobLog, LogPlace};
use tidemill_proto::{convert, pb};

use super::JobClient;
use super::connections::Stub;
use super::error::Error;
use super::leader_search::Audience;

/// How long the leader may take: it waits for task managers, though not for ever.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// How much is read first to find the last lines of a log; four times as much as long as it is too little.
const LAST_BYTES: u64 = 64 << 10;

/// What is kept of a job's logs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JobLogs {
    /// The logs, by task manager, the newest attempts first.
    pub logs: Vec<KeptLog>,
    /// Task managers whose logs are not known, and why.
    pub unavailable: Vec<(TaskManagerName, String)>,
}

/// A log and where it is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeptLog {
    /// The task manager.
    pub task_manager: TaskManagerName,
    /// The log.
    pub log: JobLog,
}

/// What is in a log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogText {
    /// How many bytes were written before and would belong to it, but have made room.
    pub missing_bytes: u64,
    /// As the processes wrote it.
    pub text: Vec<u8>,
}

impl JobClient {
    /// Which logs there are of a job, also of its former attempts, and after its end for as long as the task managers keep
    /// them (`taskmanager.logs.*`). A job that nobody knows has none.
    ///
    /// ```no_run
    /// # async fn example(job: tidemill_model::id::JobId) -> Result<(), tidemill::job_client::Error> {
    /// let client = tidemill::job_client::JobClient::new(vec!["127.0.0.1:6123".to_owned()]);
    /// for kept in client.list_logs(job).await?.logs {
    ///     let last = client.read_log(job, &kept, Some(10)).await?;
    ///     println!("{}: {}", kept.task_manager, String::from_utf8_lossy(&last.text));
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// When no leader answers, or it is of a release that does not know logs.
    pub async fn list_logs(&self, job: JobId) -> Result<JobLogs, Error> {
        // During an upgrade a coordinator that follows may not know the call yet, and could not name the leader.
        let status = self.leader_status().await?;
        self.remember_leader(status.leader().map(|leader| leader.client_address.clone()));
        let call = |mut stub: Stub| {
            let request = pb::ListLogsRequest { job_id: convert::uuid_bytes(job.0) };
            async move { stub.list_logs(request).await }
        };
        let answer = self.ask(Audience::Leader, Some(ANSWER_TIMEOUT), call).await?.into_inner();
        let mut found = JobLogs { logs: Vec::new(), unavailable: Vec::new() };
        for pb::TaskManagerLogs { task_manager, logs, unavailable } in answer.task_managers {
            let task_manager = TaskManagerName(task_manager);
            for log in logs {
                let log = JobLog::try_from(log).map_err(|error| self.malformed(&error))?;
                found.logs.push(KeptLog { task_manager: task_manager.clone(), log });
            }
            found.unavailable.extend(unavailable.map(|reason| (task_manager, reason)));
        }
        Ok(found)
    }

    /// What is in a log, or in its last lines.
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`] when the task manager does not answer.
    pub async fn read_log(&self, job: JobId, kept: &KeptLog, last_lines: Option<usize>) -> Result<LogText, Error> {
        let JobLog { start, end, .. } = kept.log;
        let Some(count) = last_lines else { return self.read_from(job, kept, start).await };
        let mut length = LAST_BYTES;
        loop {
            let from = end.saturating_sub(length).max(start);
            let read = self.read_from(job, kept, from).await?;
            if let Some(beginning) = beginning_of_last(&read.text, count) {
                return Ok(LogText { missing_bytes: 0, text: read.text[beginning..].to_vec() });
            }
            if from == start {
                return Ok(read);
            }
            length = length.saturating_mul(4);
        }
    }

    /// What is in a log from a place on; it may be written meanwhile, but that has an end here.
    async fn read_from(&self, job: JobId, kept: &KeptLog, from: u64) -> Result<LogText, Error> {
        let JobLog { attempt, stream, end, .. } = kept.log;
        let mut offset = from;
        let mut missing_bytes = from;
        let mut text = Vec::new();
        while offset < end {
            let call = |mut stub: Stub| {
                let request = pb::ReadLogRequest {
                    job_id: convert::uuid_bytes(job.0),
                    task_manager: kept.task_manager.0.clone(),
                    place: Some(LogPlace { attempt, stream, offset }.into()),
                };
                async move { stub.read_log(request).await }
            };
            let piece = self.ask(Audience::Leader, Some(ANSWER_TIMEOUT), call).await?.into_inner();
            if piece.data.is_empty() {
                break;
            }
            match piece.offset.saturating_sub(offset) {
                0 => {}
                _ if text.is_empty() => missing_bytes = piece.offset,
                gap => text.extend(format!("\n[{gap} bytes are missing here]\n").into_bytes()),
            }
            let length = u64::try_from(piece.data.len()).unwrap_or(u64::MAX);
            offset = piece.offset.max(offset).saturating_add(length);
            text.extend_from_slice(&piece.data);
        }
        Ok(LogText { missing_bytes, text })
    }
}

/// Where the last lines of a text begin; none when there are not more than so many.
fn beginning_of_last(text: &[u8], count: usize) -> Option<usize> {
    let Some(others) = count.checked_sub(1) else { return Some(text.len()) };
    let lines = text.strip_suffix(b"\n").unwrap_or(text);
    let mut beginnings = (1..=lines.len()).rev().filter(|&beginning| lines[beginning - 1] == b'\n');
    beginnings.nth(others)
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::job_client::tests::standin::{LOG, Leadership, Standins};

    #[test]
    fn the_last_lines_are_found_with_and_without_a_last_break() {
        for text in [&b"one\ntwo\n\nfour\n"[..], b"one\ntwo\n\nfour"] {
            let last = |count| beginning_of_last(text, count).map(|beginning| &text[beginning..]);
            assert_eq!(last(0), Some(&b""[..]));
            assert!(last(1).is_some_and(|last| last.starts_with(b"four")));
            assert!(last(2).is_some_and(|last| last.starts_with(b"\nfour")));
            assert!(last(3).is_some_and(|last| last.starts_with(b"two")));
            assert_eq!(last(4), None, "that is all of it");
        }
    }

    #[tokio::test]
    async fn a_log_is_read_piece_by_piece_and_says_what_has_made_room() {
        let standins = Standins::start(2, Leadership::Leader(1)).await;
        let client = JobClient::new(standins.addresses());
        let job = JobId(Uuid::nil());
        let found = client.list_logs(job).await.unwrap();
        assert_eq!(found.unavailable, [(TaskManagerName("w2".to_owned()), "it is gone".to_owned())]);
        let [kept] = &found.logs[..] else { panic!("{found:?}") };
        let all = client.read_log(job, kept, None).await.unwrap();
        assert_eq!((all.missing_bytes, &all.text[..]), (kept.log.start, LOG));
        let last = client.read_log(job, kept, Some(1)).await.unwrap();
        assert_eq!((last.missing_bytes, &last.text[..]), (0, &b"the last line\n"[..]));
        let more = client.read_log(job, kept, Some(9)).await.unwrap();
        assert_eq!(more, all, "there are not so many lines");
    }
}
