//! A sink that crashes or freezes its executor at a chosen step. A test arms a step by creating a file of its name.
//!
//! The sink also leaves files: `writer` has the process ids of the newest writer's task manager and executor.
//! `committed-PID` appears at an executor's first commit of records, and `failed-PID` has its write's error.

use std::fs;
use std::os::unix::process::parent_id;
use std::path::PathBuf;
use std::process::{self, Command};
use std::time::Duration;

use tidemill::{MarkedSink, UserError};

/// Several checkpoint intervals, so that further pieces wait behind the current piece.
const PILE_UP: Duration = Duration::from_secs(2);

#[derive(Clone)]
pub(crate) struct CrashingSink<S> {
    pub(crate) sink: S,
    pub(crate) folder: PathBuf,
}

/// Returns the process ids of the task manager and this executor.
fn processes() -> String {
    format!("{} {}", parent_id(), process::id())
}

impl<S> CrashingSink<S> {
    fn note_outcome(&self, written: &Result<(), UserError>) -> std::io::Result<()> {
        let path = |outcome: &str| self.folder.join(format!("{outcome}-{}", process::id()));
        match written {
            Ok(()) => fs::File::options().create(true).append(true).open(path("committed")).map(drop),
            Err(error) => fs::write(path("failed"), error.to_string()),
        }
    }

    /// Returns `true` once for each time that the step was armed.
    fn springs(&self, step: &str) -> bool {
        fs::remove_file(self.folder.join(step)).is_ok()
    }

    fn crash_at(&self, step: &str) {
        if self.springs(step) {
            process::abort();
        }
    }
}

impl<T, S: MarkedSink<T>> MarkedSink<T> for CrashingSink<S> {
    fn stage(&mut self, record: T, time: i64, staged: &mut Vec<u8>) -> Result<(), UserError> {
        self.crash_at("while-staging");
        self.sink.stage(record, time, staged)
    }

    fn mark(&mut self, writer: &str) -> Result<Option<u64>, UserError> {
        self.crash_at("while-recovering");
        self.sink.mark(writer)
    }

    fn destination(&mut self) -> Result<Option<String>, UserError> {
        self.sink.destination()
    }

    fn bookmark(&self) -> Option<u64> {
        self.sink.bookmark()
    }

    fn mark_from(&mut self, writer: &str, bookmark: u64, enough: u64) -> Result<Option<u64>, UserError> {
        self.crash_at("while-recovering");
        self.sink.mark_from(writer, bookmark, enough)
    }

    fn take_over(&mut self, writer: &str) -> Result<(), UserError> {
        fs::write(self.folder.join("writer"), processes())?;
        self.sink.take_over(writer)
    }

    fn write(&mut self, staged: &[u8], mark: u64) -> Result<(), UserError> {
        // An outage lasts while its file exists. Once the file has a text, writes fail.
        while let Some(text) = fs::read_to_string(self.folder.join("outage")).ok().filter(|_| !staged.is_empty()) {
            if !text.is_empty() {
                return Err(text.into());
            }
            std::thread::park_timeout(Duration::from_millis(50));
        }
        self.crash_at("before-commit");
        if self.springs("between-pieces") {
            std::thread::park_timeout(PILE_UP);
            self.sink.write(staged, mark)?;
            process::abort();
        }
        if !staged.is_empty() && self.springs("freeze") {
            // The task manager stops too, or it would kill this executor.
            let processes = processes();
            fs::write(self.folder.join("frozen"), &processes)?;
            Command::new("sh").args(["-c", &format!("kill -STOP {processes}")]).status()?;
        }
        let written = self.sink.write(staged, mark);
        if !staged.is_empty() || written.is_err() {
            self.note_outcome(&written)?;
        }
        self.crash_at("after-commit");
        written
    }
}
