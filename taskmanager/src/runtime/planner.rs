//! Supervises an executor that plans a new job.
//!
//! No job exists under which a user could read the logs. So the answer waits for the process's end, and quotes its
//! output. The logs are then deleted.

use std::io;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use tidemill_model::config::COORDINATOR_PLANNING_TIMEOUT;
use tidemill_model::execution::{Failure, FailureKind};
use tidemill_model::facts::warning_in;
use tidemill_model::log::LogStream;
use tidemill_model::protocol::ExecutorMessage;
use tidemill_proto::{frame, pb};
use tidemill_startup::block_on_disk;
use tokio::io::AsyncWriteExt;
use tokio::net::UnixStream;
use tokio::sync::watch;

use super::job_texts::edit_texts;
use super::masking::SecretMasker;
use super::process::{Process, masked_end};
use crate::engine::{ExecutorExit, ExitStatus, MemoryLimit};

/// Limit on the quote of each stream, and on the warnings together.
const QUOTE_BYTES: usize = 4096;

pub(super) struct Planner {
    pub(super) process: Process,
    pub(super) control: UnixStream,
    /// The part of the first frames that is not written yet.
    pub(super) unsent: Bytes,
    pub(super) mask: SecretMasker,
    /// `None`: unlimited.
    pub(super) memory_limit: Option<MemoryLimit>,
}

impl Planner {
    /// Returns the plan or a refusal, and the process's exit. The process is killed once it has answered.
    pub(super) async fn answer(
        self,
        limit: Duration,
        mut dismissed: watch::Receiver<bool>,
    ) -> (ExecutorMessage, io::Result<ExecutorExit>) {
        let Self { process, mut control, unsent, mask, memory_limit } = self;
        let logs = process.logs();
        let (kill, killed) = watch::channel(false);
        let mut exit = pin!(process.wait(killed, &mask));
        let mut early_exit = None;
        let mut message = tokio::select! {
            biased;
            message = first_message(&mut control, &unsent) => message,
            exited = &mut exit => explain_exit(early_exit.insert(exited), memory_limit),
            () = tokio::time::sleep(limit) => refusal(format!(
                "the program did not reach execute() within {limit:?}; move slow work into the job, or raise {}",
                COORDINATOR_PLANNING_TIMEOUT.key()
            )),
            _ = dismissed.wait_for(|dismissed| *dismissed) => refusal("the request was withdrawn".to_owned()),
        };
        kill.send_replace(true);
        let exited = match early_exit {
            Some(exited) => exited,
            None => exit.await,
        };
        edit_texts(&mut message, |text| mask.text(text));
        block_on_disk(|| {
            let read = |stream| masked_end(&logs.files(stream), &mask);
            add_output(&mut message, &read(LogStream::Stdout), &read(LogStream::Stderr));
            logs.delete_all();
        });
        (message, exited)
    }
}

/// Never returns if the program closes its socket, because its exit then tells more.
async fn first_message(control: &mut UnixStream, unsent: &[u8]) -> ExecutorMessage {
    let read = async {
        control.write_all(unsent).await?;
        frame::read::<pb::ExecutorEvent>(control, frame::CONTROL_LIMIT).await
    };
    let Ok(Some(event)) = read.await else { return std::future::pending().await };
    match ExecutorMessage::try_from(event) {
        Ok(message) => message,
        Err(error) => refusal(error.to_string()),
    }
}

fn explain_exit(exited: &io::Result<ExecutorExit>, memory_limit: Option<MemoryLimit>) -> ExecutorMessage {
    refusal(match exited {
        Ok(exit) if exit.status == ExitStatus::Code(0) => "the program ended without calling execute()".to_owned(),
        Ok(exit) => {
            let blame = memory_limit.and_then(|limit| limit.blame(exit.memory_peak_bytes, &exit.last_words));
            let cause = blame.map(|blame| format!(": {blame}")).unwrap_or_default();
            format!("the program {} before it called execute(){cause}", exit.status)
        }
        Err(error) => format!("the program was ended before it called execute(): {error}"),
    })
}

fn refusal(message: String) -> ExecutorMessage {
    ExecutorMessage::Refused(Failure::new(FailureKind::InvalidInput, message))
}

fn add_output(message: &mut ExecutorMessage, stdout: &str, stderr: &str) {
    if let ExecutorMessage::Refused(failure) = message {
        for (name, text) in [("standard output", stdout), ("standard error", stderr)] {
            if !text.trim().is_empty() {
                failure.message += &format!("\nits {name}:\n{}", end_of(text.trim_end()));
            }
        }
    } else if let ExecutorMessage::Planned(plan) = message {
        let warnings: Vec<&str> = stderr.lines().filter_map(warning_in).collect();
        plan.run.warnings = end_of(&warnings.join("\n")).lines().map(str::to_owned).collect();
    }
}

fn end_of(text: &str) -> String {
    let start = (text.len().saturating_sub(QUOTE_BYTES)..text.len()).find(|start| text.is_char_boundary(*start));
    let mark = if text.len() > QUOTE_BYTES { "[the start is left out] " } else { "" };
    format!("{mark}{}", &text[start.unwrap_or(0)..])
}
