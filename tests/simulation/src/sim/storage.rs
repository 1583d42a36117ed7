//! Simulated durable storage: sink transactions, committed output, checkpoint files and local job folders.

use std::collections::{BTreeMap, BTreeSet};

use tidemill_model::checkpoint::{StateHandle, SubtaskState};
use tidemill_model::id::{CheckpointId, ExecutionAttemptId, ExecutionVertexId, JobId, TaskManagerId};
use tidemill_model::savepoint::description;

use super::clock::Time;
pub(crate) use super::fact::WrittenRecord;
use super::program::Version;

/// A sink's output between two snapshots. Without checkpoints, each attempt has a single transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Transaction {
    pub(crate) sink: ExecutionAttemptId,
    pub(crate) number: u64,
}

/// The content of a subtask's snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Snapshot {
    Source {
        /// The next offset of each split.
        next: BTreeMap<u32, u64>,
    },
    Sink {
        /// Records by split and key.
        counts: BTreeMap<(u32, u32), u64>,
        /// Transactions that are written and not committed, with the checkpoint that commits them.
        open: Vec<(Transaction, CheckpointId)>,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PublishOutcome {
    Done,
    /// The output was already published.
    Repeated,
    /// An attempt's staged output is missing.
    Missing,
}

/// The content of a checkpoint's metadata file.
#[derive(Debug, Clone)]
pub(crate) struct Metadata {
    pub(crate) writer: Version,
    pub(crate) states: BTreeMap<ExecutionVertexId, SubtaskState>,
}

/// The shared file system.
#[derive(Debug, Default)]
pub(crate) struct Storage {
    pending: BTreeMap<Transaction, Vec<WrittenRecord>>,
    /// Sink attempts that have begun a transaction.
    begun: BTreeSet<ExecutionAttemptId>,
    /// Committed records of each sink subtask, in commit order.
    visible: BTreeMap<(JobId, ExecutionVertexId), Vec<WrittenRecord>>,
    published: BTreeSet<JobId>,
    snapshots: Vec<Snapshot>,
    metadata: BTreeMap<(JobId, CheckpointId), Metadata>,
    /// Checkpoints that were triggered as savepoints.
    pub(crate) savepoints: BTreeSet<(JobId, CheckpointId)>,
    /// The files of checkpoints, by job and path.
    files: BTreeMap<(JobId, String), usize>,
    /// Jobs whose folder was deleted, and with it the owner's file.
    pub(crate) removed: BTreeSet<JobId>,
    /// Jobs allowed to leave staged output. Either its removal failed, which is not retried, or an unreachable task
    /// manager wrote after the job ended.
    pub(crate) excused: BTreeSet<JobId>,
    /// The attempts whose task manager the leader gave up while their job was ending. Its cleanup does not wait for them.
    pub(crate) given_up: BTreeSet<ExecutionAttemptId>,
    /// Publishing fails until this time.
    pub(crate) away_until: Time,
    /// Folders of jobs on task managers' own disks.
    pub(crate) local: BTreeSet<(TaskManagerId, JobId)>,
    /// The subtasks that each machine has ever mirrored. Copies only speed up a restore, so their content is left out.
    pub(crate) copies: BTreeSet<(JobId, ExecutionVertexId, usize)>,
}

impl Storage {
    /// Creates a transaction's file.
    pub(crate) fn begin(&mut self, transaction: Transaction) {
        self.pending.entry(transaction).or_default();
        self.begun.insert(transaction.sink);
    }

    /// Appends a record. Writes to a deleted file are silently lost.
    pub(crate) fn write(&mut self, transaction: Transaction, written: WrittenRecord) {
        if let Some(file) = self.pending.get_mut(&transaction) {
            file.push(written);
        }
    }

    /// Commits a transaction and returns its records, or `None` if it is missing or already committed.
    pub(crate) fn commit(&mut self, transaction: Transaction) -> Option<Vec<WrittenRecord>> {
        let records = self.pending.remove(&transaction)?;
        let sink = (transaction.sink.job, transaction.sink.vertex);
        self.visible.entry(sink).or_default().extend(&records);
        Some(records)
    }

    /// Aborts a restored subtask's pending transactions, except `kept`. Newer attempts' transactions also stay: a
    /// stale attempt started by a late command must not undo their work.
    pub(crate) fn abort_all_but(&mut self, sink: ExecutionAttemptId, kept: &[Transaction]) {
        self.pending.retain(|transaction, _| {
            let own = transaction.sink.job == sink.job && transaction.sink.vertex == sink.vertex;
            !own || kept.contains(transaction) || transaction.sink.attempt > sink.attempt
        });
    }

    pub(crate) fn abort(&mut self, transaction: Transaction) {
        self.pending.remove(&transaction);
    }

    /// Returns these attempts' pending transactions, in order.
    pub(crate) fn of_attempts(&self, attempts: &[ExecutionAttemptId]) -> Vec<Transaction> {
        self.pending.keys().copied().filter(|transaction| attempts.contains(&transaction.sink)).collect()
    }

    /// Marks a job's output as published. The caller commits the transactions.
    pub(crate) fn publish(&mut self, job: JobId, attempts: &[ExecutionAttemptId]) -> PublishOutcome {
        if self.published.contains(&job) {
            return PublishOutcome::Repeated;
        }
        if attempts.iter().any(|attempt| !self.begun.contains(attempt)) {
            return PublishOutcome::Missing;
        }
        self.published.insert(job);
        PublishOutcome::Done
    }

    /// Returns a job's committed records, sorted.
    pub(crate) fn content(&self, job: JobId) -> Vec<WrittenRecord> {
        let sinks = self.visible.iter().filter(|((of, _), _)| *of == job);
        let mut content: Vec<WrittenRecord> = sinks.flat_map(|(_, records)| records).copied().collect();
        content.sort_unstable();
        content
    }

    pub(crate) fn drop_pending(&mut self, job: JobId) {
        self.pending.retain(|transaction, _| transaction.sink.job != job);
    }

    /// Returns the sink of each pending transaction.
    pub(crate) fn pending(&self) -> impl Iterator<Item = ExecutionAttemptId> + '_ {
        self.pending.keys().map(|transaction| transaction.sink)
    }

    pub(crate) fn remove_local(&mut self, task_manager: TaskManagerId, job: JobId) {
        self.local.remove(&(task_manager, job));
    }

    /// Stores a snapshot at `path`, or inline for `None`. An incremental snapshot also references `bases`.
    pub(crate) fn store(
        &mut self,
        job: JobId,
        path: Option<String>,
        snapshot: Snapshot,
        bases: Vec<StateHandle>,
    ) -> SubtaskState {
        let place = self.snapshots.len();
        self.snapshots.push(snapshot);
        let number = u64::try_from(place).expect("a list in memory");
        let own = match path {
            None => StateHandle::Inline(number.to_le_bytes().to_vec()),
            Some(path) => {
                self.files.insert((job, path.clone()), place);
                StateHandle::File { path, offset: 0, length: 8, checksum: 0 }
            }
        };
        SubtaskState([own].into_iter().chain(bases).collect())
    }

    /// Stores a checkpoint's metadata file.
    pub(crate) fn describe(&mut self, job: JobId, checkpoint: CheckpointId, metadata: Metadata) {
        self.metadata.insert((job, checkpoint), metadata);
        self.files.insert((job, description(checkpoint)), usize::MAX);
    }

    pub(crate) fn has(&self, job: JobId, path: &str) -> bool {
        self.files.contains_key(&(job, path.to_owned()))
    }

    pub(crate) fn describes(&self, job: JobId, checkpoint: CheckpointId) -> bool {
        self.files.contains_key(&(job, description(checkpoint)))
    }

    /// Reads a checkpoint's metadata. The error is the missing file's path.
    pub(crate) fn metadata(&self, job: JobId, checkpoint: CheckpointId) -> Result<&Metadata, String> {
        self.metadata
            .get(&(job, checkpoint))
            .filter(|_| self.describes(job, checkpoint))
            .ok_or_else(|| description(checkpoint))
    }

    pub(crate) fn load(&self, job: JobId, state: &SubtaskState) -> Result<Option<Snapshot>, String> {
        let mut first = None;
        for handle in &state.0 {
            let place = match handle {
                StateHandle::Inline(bytes) => {
                    let number = bytes.as_slice().try_into().map(u64::from_le_bytes);
                    number.ok().and_then(|number| usize::try_from(number).ok())
                }
                StateHandle::File { path, .. } => {
                    let found = self.files.get(&(job, path.clone())).copied();
                    Some(found.ok_or_else(|| path.clone())?)
                }
            };
            first = first.or(place);
        }
        Ok(first.and_then(|place| self.snapshots.get(place)).cloned())
    }

    /// Returns a subtask's newest snapshot file, even from an incomplete checkpoint. Only a mutant restores it.
    pub(crate) fn newest(&self, job: JobId, vertex: ExecutionVertexId) -> Option<Snapshot> {
        let of_vertex = |path: &str| path.ends_with(&format!("/{vertex}"));
        let files = self.files.iter().filter(|((of, path), _)| *of == job && of_vertex(path));
        files.map(|(_, &place)| place).max().and_then(|place| self.snapshots.get(place)).cloned()
    }

    pub(crate) fn files_of(&self, job: JobId) -> Vec<String> {
        self.files.keys().filter(|(of, _)| *of == job).map(|(_, path)| path.clone()).collect()
    }

    pub(crate) fn files(&self) -> impl Iterator<Item = (JobId, &str)> + '_ {
        self.files.keys().map(|(job, path)| (*job, path.as_str()))
    }

    pub(crate) fn delete(&mut self, job: JobId, paths: &[String]) {
        for path in paths {
            self.files.remove(&(job, path.clone()));
        }
    }
}
