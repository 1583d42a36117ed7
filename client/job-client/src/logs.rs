//! Access to job logs, which the leader fetches from task managers.

use std::time::Duration;

use tidemill_model::id::{JobId, TaskManagerName};
use tidemill_model::log::{JobLog, LogPlace};
use tidemill_proto::{convert, pb};

use super::JobClient;
use super::connections::CoordinatorStub;
use super::error::Error;
use super::leader_search::CallRouting;

/// Response timeout, which includes the leader's bounded wait for task managers.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// Initial read size when tailing a log. Quadruples until enough lines are found.
const LAST_BYTES: u64 = 64 << 10;

/// Retained logs of a job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JobLogs {
    /// The logs, by task manager, the newest attempts first.
    pub logs: Vec<KeptLog>,
    /// Task managers whose logs are unavailable, with the reason.
    pub unavailable: Vec<(TaskManagerName, String)>,
}

/// A retained log and its location.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeptLog {
    /// Task manager that stores the log.
    pub task_manager: TaskManagerName,
    /// Attempt, stream and byte range of the log.
    pub log: JobLog,
}

/// Contents of a log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogText {
    /// Number of requested bytes before `text` that were discarded to free space.
    pub missing_bytes: u64,
    /// Raw process output.
    pub text: Vec<u8>,
}

impl JobClient {
    /// Lists a job's logs, including earlier attempts. Task managers retain the logs of ended jobs according to
    /// `taskmanager.logs.*`. An unknown job has no logs.
    ///
    /// ```no_run
    /// # async fn example(job: tidemill_model::id::JobId) -> Result<(), tidemill_job_client::Error> {
    /// let client = tidemill_job_client::JobClient::new(vec!["127.0.0.1:6123".to_owned()]);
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
    /// When no leader responds.
    pub async fn list_logs(&self, job: JobId) -> Result<JobLogs, Error> {
        let call = |mut stub: CoordinatorStub| {
            let request = pb::ListLogsRequest { job_id: convert::uuid_bytes(job.0) };
            async move { stub.list_logs(request).await }
        };
        let answer = self.ask(CallRouting::Leader, Some(ANSWER_TIMEOUT), call).await?.into_inner();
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

    /// Reads the last lines of a log, or the whole log if `last_lines` is `None`.
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`] when the task manager does not answer.
    pub async fn read_log(&self, job: JobId, kept: &KeptLog, last_lines: Option<usize>) -> Result<LogText, Error> {
        let read = match last_lines {
            Some(count) => self.read_log_end(job, kept, count).await,
            None => self.read_log_from(job, kept, kept.log.start).await,
        };
        read.map(|(text, _)| text)
    }

    /// Returns a log's last `count` lines, and the offset after them.
    pub(crate) async fn read_log_end(&self, job: JobId, kept: &KeptLog, count: usize) -> Result<(LogText, u64), Error> {
        let JobLog { start, end, .. } = kept.log;
        let mut length = LAST_BYTES;
        loop {
            let from = end.saturating_sub(length).max(start);
            let (read, next) = self.read_log_from(job, kept, from).await?;
            if let Some(beginning) = beginning_of_last(&read.text, count) {
                return Ok((LogText { missing_bytes: 0, text: read.text[beginning..].to_vec() }, next));
            }
            if from == start {
                return Ok((read, next));
            }
            length = length.saturating_mul(4);
        }
    }

    /// Reads from offset `from` until the listed end is reached, so the read terminates even if the log grows.
    /// Also returns the offset after the text.
    pub(crate) async fn read_log_from(&self, job: JobId, kept: &KeptLog, from: u64) -> Result<(LogText, u64), Error> {
        let JobLog { attempt, stream, end, .. } = kept.log;
        let mut offset = from;
        let mut missing_bytes = from;
        let mut text = Vec::new();
        while offset < end {
            let call = |mut stub: CoordinatorStub| {
                let request = pb::ReadLogRequest {
                    job_id: convert::uuid_bytes(job.0),
                    task_manager: kept.task_manager.0.clone(),
                    place: Some(LogPlace { attempt, stream, offset }.into()),
                };
                async move { stub.read_log(request).await }
            };
            let piece = self.ask(CallRouting::Leader, Some(ANSWER_TIMEOUT), call).await?.into_inner();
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
        Ok((LogText { missing_bytes, text }, offset))
    }
}

/// Returns the offset of the last `count` lines, or `None` if the text has at most `count` lines.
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
    use tidemill_test_standin::{FakeCluster, LOG, Leadership};

    #[test]
    fn tail_works_with_and_without_a_final_newline() {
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
    async fn paged_log_reports_discarded_bytes() {
        let standins = FakeCluster::start(2, Leadership::Leader(1)).await;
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
