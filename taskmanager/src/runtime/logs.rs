//! The logs of jobs: what their processes write is kept when these have ended, for as long as there is room for it.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tidemill_model::config::{
    Configuration, TASKMANAGER_LOGS_MAX_AGE, TASKMANAGER_LOGS_MAX_FILE_SIZE, TASKMANAGER_LOGS_MAX_SIZE,
};
use tidemill_model::id::{AttemptNumber, JobId};
use tidemill_model::log::{JobLog, LogPlace, LogStream};
use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe::Receiver;
use tokio::sync::Notify;
use tokio::task::{JoinHandle, spawn_blocking};
use tracing::warn;

use super::log_files::{LogFiles, LogWriter};
use super::spawn::{TaskKind, spawn};
use crate::engine::{GenerationId, KeptLogs, LogLimits};

/// How often logs are looked for that have become too old.
const LOOK: Duration = Duration::from_secs(600);

/// Of how many attempts of a job logs are listed, the newest: a list is one message.
const LISTED_ATTEMPTS: usize = 1000;

/// How much is read from a process at once: what its pipe holds.
const PIPE_BYTES: usize = 64 << 10;

/// A folder for each generation, below one for its job.
#[derive(Debug)]
pub(crate) struct Logs {
    folder: PathBuf,
    stream_bytes: u64,
    limits: LogLimits,
    /// How many processes write for each generation.
    open: Mutex<BTreeMap<GenerationId, u32>>,
    closed: Notify,
}

impl Logs {
    pub(crate) fn new(folder: PathBuf, configuration: &Configuration) -> Self {
        let limits = LogLimits {
            size_bytes: configuration.get(&TASKMANAGER_LOGS_MAX_SIZE),
            age: configuration.get(&TASKMANAGER_LOGS_MAX_AGE),
        };
        let stream_bytes = configuration.get(&TASKMANAGER_LOGS_MAX_FILE_SIZE);
        Self { folder, stream_bytes, limits, open: Mutex::default(), closed: Notify::new() }
    }

    /// The logs of a process that is about to start; they stay as long as the value lives.
    pub(crate) fn open(self: &Arc<Self>, generation: GenerationId) -> Arc<OpenLogs> {
        *self.opened().entry(generation).or_default() += 1;
        Arc::new(OpenLogs { logs: Arc::clone(self), generation })
    }

    /// The logs of a job, the newest attempts first.
    pub(crate) fn list(&self, job: JobId) -> io::Result<Vec<JobLog>> {
        let mut attempts: Vec<u32> = named(&self.folder.join(job.to_string()))?;
        attempts.sort_unstable_by(|one, other| other.cmp(one));
        let mut logs = Vec::new();
        for attempt in attempts.into_iter().take(LISTED_ATTEMPTS).map(AttemptNumber) {
            for stream in LogStream::ALL {
                let (start, end) = self.files(GenerationId { job, attempt }, stream).extent()?;
                if start < end {
                    logs.push(JobLog { attempt, stream, start, end });
                }
            }
        }
        Ok(logs)
    }

    /// What was written at a place, or at the next one that is kept; nothing at the end.
    pub(crate) fn read(&self, job: JobId, place: LogPlace, limit: u64) -> io::Result<(u64, Vec<u8>)> {
        let LogPlace { attempt, stream, offset } = place;
        self.files(GenerationId { job, attempt }, stream).read(offset, limit)
    }

    /// Has logs go that are too old or too much, whenever there may be some.
    pub(crate) async fn tidy_regularly(self: Arc<Self>) {
        loop {
            let logs = Arc::clone(&self);
            let tidied = spawn_blocking(move || logs.tidy()).await;
            if let Ok(Err(error)) = tidied {
                warn!("tidy up the logs of jobs in {:?}: {error}; it is tried again", self.folder);
            }
            tokio::select! {
                () = self.closed.notified() => {}
                () = tokio::time::sleep(LOOK) => {}
            }
        }
    }

    fn tidy(&self) -> io::Result<()> {
        // Held to the end: what is opened meanwhile must not go.
        let open = self.opened();
        for GenerationId { job, attempt } in self.limits.surplus(self.kept(&open)?) {
            let folder = self.folder.join(job.to_string());
            fs::remove_dir_all(folder.join(attempt.to_string()))?;
            if !open.keys().any(|generation| generation.job == job) {
                // It has others.
                let _not_empty = fs::remove_dir(folder);
            }
        }
        Ok(())
    }

    fn kept(&self, open: &BTreeMap<GenerationId, u32>) -> io::Result<Vec<KeptLogs>> {
        let mut kept = Vec::new();
        for job in named::<JobId>(&self.folder)? {
            for attempt in named(&self.folder.join(job.to_string()))?.into_iter().map(AttemptNumber) {
                let generation = GenerationId { job, attempt };
                let (size_bytes, age) = size_and_age(&self.generation_folder(generation))?;
                kept.push(KeptLogs { generation, size_bytes, age, open: open.contains_key(&generation) });
            }
        }
        Ok(kept)
    }

    fn generation_folder(&self, GenerationId { job, attempt }: GenerationId) -> PathBuf {
        self.folder.join(job.to_string()).join(attempt.to_string())
    }

    fn files(&self, generation: GenerationId, stream: LogStream) -> LogFiles {
        LogFiles::new(self.generation_folder(generation), stream)
    }

    fn opened(&self) -> MutexGuard<'_, BTreeMap<GenerationId, u32>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// What has names of this kind in a folder; nothing when that is not there.
fn named<T: FromStr>(folder: &Path) -> io::Result<Vec<T>> {
    let entries = match fs::read_dir(folder) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let names = entries.map(|entry| Ok(entry?.file_name().to_string_lossy().parse().ok()));
    names.filter_map(Result::transpose).collect()
}

/// How much a folder holds, and how long ago it was written last.
fn size_and_age(folder: &Path) -> io::Result<(u64, Duration)> {
    // A clock that was put back makes files of the future: they are new.
    let age = |metadata: &fs::Metadata| Ok::<_, io::Error>(metadata.modified()?.elapsed().unwrap_or_default());
    let mut size_bytes = 0;
    let mut youngest = age(&fs::metadata(folder)?)?;
    for entry in fs::read_dir(folder)? {
        match entry?.metadata() {
            // Its writer has let it go.
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            metadata => {
                let metadata = metadata?;
                size_bytes += metadata.len();
                youngest = youngest.min(age(&metadata)?);
            }
        }
    }
    Ok((size_bytes, youngest))
}

/// The logs of a process.
#[derive(Debug)]
pub(crate) struct OpenLogs {
    logs: Arc<Logs>,
    generation: GenerationId,
}

impl OpenLogs {
    /// Keeps what comes out of these pipes. The task ends with the last process that can write into them, which may be a
    /// descendant that outlives the executor.
    pub(crate) fn keep(self: &Arc<Self>, stdout: Option<OwnedFd>, stderr: Option<OwnedFd>) -> JoinHandle<()> {
        let open = Arc::clone(self);
        spawn(TaskKind::Executor, format_args!("logs of {}", self.generation), async move {
            let writer = |stream| LogWriter::new(open.files(stream), open.logs.stream_bytes);
            tokio::join!(copy(stdout, writer(LogStream::Stdout)), copy(stderr, writer(LogStream::Stderr)));
        })
    }

    /// One of them.
    pub(crate) fn files(&self, stream: LogStream) -> LogFiles {
        self.logs.files(self.generation, stream)
    }
}

impl Drop for OpenLogs {
    fn drop(&mut self) {
        let mut open = self.logs.opened();
        if let Some(count) = open.get_mut(&self.generation) {
            *count -= 1;
            if *count == 0 {
                open.remove(&self.generation);
            }
        }
        drop(open);
        self.logs.closed.notify_one();
    }
}

/// Copies a pipe to its end.
async fn copy(pipe: Option<OwnedFd>, mut writer: LogWriter) {
    let Some(pipe) = pipe else { return };
    let mut pipe = match Receiver::from_owned_fd(pipe) {
        Ok(pipe) => pipe,
        Err(error) => return warn!("read what a process of a job writes: {error}; it will fail when it writes"),
    };
    let mut buffer = vec![0; PIPE_BYTES];
    loop {
        let read = match pipe.read(&mut buffer).await {
            Ok(0) | Err(_) => return,
            Ok(read) => read,
        };
        // A disk may take its time.
        let written = spawn_blocking(move || {
            writer.write(&buffer[..read]);
            (writer, buffer)
        });
        // Not so when this process ends.
        let Ok(back) = written.await else { return };
        (writer, buffer) = back;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidemill_model::config::Scope;
    use uuid::Uuid;

    const JOB: JobId = JobId(Uuid::from_u128(4));

    fn logs(folder: &tempfile::TempDir, options: &[&str]) -> Arc<Logs> {
        let options: Vec<String> = options.iter().map(ToString::to_string).collect();
        let pairs = [("taskmanager.dir".to_owned(), "/nowhere".to_owned())];
        let configuration = Configuration::parse(Scope::TaskManager, pairs, &options).expect("good options");
        Arc::new(Logs::new(folder.path().to_owned(), &configuration))
    }

    fn write(logs: &Arc<Logs>, attempt: u32, text: &str) -> Arc<OpenLogs> {
        let open = logs.open(GenerationId { job: JOB, attempt: AttemptNumber(attempt) });
        LogWriter::new(open.files(LogStream::Stdout), 1 << 20).write(text.as_bytes());
        open
    }

    fn attempts(logs: &Logs) -> Vec<u32> {
        logs.list(JOB).expect("readable").iter().map(|log| log.attempt.0).collect()
    }

    #[test]
    fn logs_stay_after_the_process_and_after_a_restart_until_there_is_no_room() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let here = logs(&folder, &[]);
        drop(write(&here, 0, "zero"));
        drop(write(&here, 1, "one"));
        here.tidy().expect("nothing to do");
        let later = logs(&folder, &["taskmanager.logs.max-size=0 b"]);
        assert_eq!(attempts(&later), [1, 0]);
        let place = LogPlace { attempt: AttemptNumber(0), stream: LogStream::Stdout, offset: 1 };
        assert_eq!(later.read(JOB, place, 100).expect("readable"), (1, b"ero".to_vec()));
        let running = write(&later, 2, "two");
        later.tidy().expect("its owner may");
        assert_eq!(attempts(&later), [2], "a process that runs keeps its log");
        drop(running);
        later.tidy().expect("its owner may");
        assert_eq!(fs::read_dir(folder.path()).expect("readable").count(), 0, "nothing is left, not even folders");
    }
}
