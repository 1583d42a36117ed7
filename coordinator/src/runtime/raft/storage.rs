//! The RocksDB database of one replica, and the thread that makes its writes durable in groups.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::{io, thread};

use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use rocksdb::{
    BoundColumnFamily, ColumnFamilyDescriptor, DBWithThreadMode, IteratorMode, MultiThreaded, Options, WriteBatch,
};
use serde::de::DeserializeOwned;
use tidemill_model::id::{ClusterId, NodeId};
use tokio::sync::{oneshot, watch};

use super::applied::AppliedTerms;
use super::format::{self, DurableLogId, DurableOwner};
use super::group_commit::{Notes, Pending, Syncing};
use super::torn_log;
use crate::runtime::clock::Clock;

pub(crate) type Database = DBWithThreadMode<MultiThreaded>;

/// The Raft log, by big-endian index.
pub(crate) const LOG: &str = "log";
/// The vote, the purge marker, the committed index, the owner, the snapshot's description.
pub(crate) const META: &str = "meta";
/// The newest snapshot's state.
pub(crate) const SNAPSHOT: &str = "snapshot";

/// How the reason begins that stops a replica whose applied entries are not the cluster's. Openraft hands on words only.
pub(super) const DIVERGED: &str = "the leader's log differs";

/// The leader has other entries from `index` on, and this replica has applied its own.
pub(super) fn diverged(index: u64, applied: u64) -> String {
    format!(
        "{DIVERGED} from entry {index} on, and this replica has applied its own up to {applied}: a coordinator has lost what \
         it had acknowledged, and the cluster has lost decisions with it"
    )
}

const OWNER: &str = "owner";
const COMMITTED: &str = "committed";

/// Writes waiting for one fsync. Openraft pipelines far fewer; a full queue is the disk's back-pressure.
const SYNC_QUEUE: usize = 4096;

/// A write buffer of a column family: a log between two snapshots fits into it.
const WRITE_BUFFER_BYTES: usize = 16 << 20;

/// The WAL may grow to this before buffers are flushed to tables.
const WAL_BYTES_MAX: u64 = 64 << 20;

/// Why a replica's database cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// RocksDB says no.
    #[error("open Raft log in {}: {source}; check the disk, the permissions and that the folder is complete", path.display())]
    Open {
        /// The database's folder.
        path: PathBuf,
        /// RocksDB's reason.
        source: rocksdb::Error,
    },
    /// The log is gone although the directory was a member: voting from an empty log would be amnesia.
    #[error(
        "open Raft log in {}: it does not exist although this directory is a member of a cluster; repeat `tidemill \
         admin recover` if it was interrupted here, or empty the whole data directory, start the coordinator again and \
         give it its place by `tidemill cluster replace`", path.display()
    )]
    Missing {
        /// The database's folder.
        path: PathBuf,
    },
    /// It belongs to another cluster or node.
    #[error(
        "open Raft log in {}: it belongs to node {} of cluster {}, not to node {} of cluster {}; use the directory \
         that belongs together, or repeat `tidemill admin recover` or `restore` if it was interrupted here",
        path.display(), found.1, found.0, expected.1, expected.0
    )]
    Owner {
        /// The database's folder.
        path: PathBuf,
        /// Whose it is.
        found: (ClusterId, NodeId),
        /// Whose it should be.
        expected: (ClusterId, NodeId),
    },
    /// A read, a write or a value that does not decode.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// One replica's database. Cheap to clone; closed when the last clone is dropped.
#[derive(Clone)]
pub struct Storage {
    inner: Arc<Inner>,
}

/// A way to a database for those that must not keep it open.
#[derive(Clone)]
pub(crate) struct WeakStorage(Weak<Inner>);

impl WeakStorage {
    /// The database, unless it has been closed.
    pub(crate) fn upgrade(&self) -> Option<Storage> {
        self.0.upgrade().map(|inner| Storage { inner })
    }
}

struct Inner {
    /// Present until dropped.
    pending: Option<SyncSender<Pending>>,
    sync_thread: Option<thread::JoinHandle<()>>,
    // Dropped in this order: whoever sees the channel close finds the database closed.
    database: Arc<Database>,
    notes: Arc<Notes>,
    /// RocksDB's number of the last write that is known to be durable.
    durable: Arc<AtomicU64>,
    sync_times: Histogram,
    applied: Arc<AppliedTerms>,
    /// Up to this term a restart makes up for votes that are not on the disk.
    reserved_term: Mutex<u64>,
    _closed: watch::Sender<()>,
    path: PathBuf,
    closed: watch::Receiver<()>,
}

impl Drop for Inner {
    /// Waits for the sync thread, so that the database is closed here and not while the process ends around it.
    fn drop(&mut self) {
        self.pending = None;
        if let Some(thread) = self.sync_thread.take() {
            // A panic there has been reported by its own thread.
            drop(thread.join());
        }
    }
}

impl std::fmt::Debug for Storage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Storage").field("path", &self.inner.path).finish_non_exhaustive()
    }
}

impl Storage {
    /// Makes the database of a node that is about to become a member, and says in it whose it is. One without a vote, a log
    /// and a snapshot is nobody's yet.
    ///
    /// # Errors
    ///
    /// When it cannot be written, or somebody else has used it.
    pub fn create(path: &Path, cluster: ClusterId, node: NodeId) -> Result<Self, Error> {
        let storage = Self::open_with(path, true)?;
        // Whoever made it and then died, before anybody counted on it, is given another number when it is tried again.
        if storage.is_unused()? {
            let mut options = rocksdb::WriteOptions::default();
            options.set_sync(true);
            let owner = format::seal(&DurableOwner { cluster, node });
            let written = storage.database().put_cf_opt(&storage.family(META), OWNER, owner, &options);
            written.map_err(|error| storage.failed("write owner", &error))?;
        }
        storage.check_owner(cluster, node)?;
        Ok(storage)
    }

    /// Opens the database of a member.
    ///
    /// # Errors
    ///
    /// When it is missing, damaged, in use or somebody else's.
    pub fn open(path: &Path, cluster: ClusterId, node: NodeId) -> Result<Self, Error> {
        if !path.join("CURRENT").exists() {
            return Err(Error::Missing { path: path.to_owned() });
        }
        let storage = Self::open_with(path, false)?;
        storage.check_owner(cluster, node)?;
        Ok(storage)
    }

    /// A receiver whose sender is dropped when the database has been closed.
    #[must_use]
    pub fn closed(&self) -> watch::Receiver<()> {
        self.inner.closed.clone()
    }

    /// A way to this database that does not keep it open.
    pub(crate) fn downgrade(&self) -> WeakStorage {
        WeakStorage(Arc::downgrade(&self.inner))
    }

    fn open_with(path: &Path, create: bool) -> Result<Self, Error> {
        torn_log::cut_off(path).map_err(|error| {
            let place = path.display();
            io::Error::new(
                error.kind(),
                format!("open Raft log in {place}: {error}; check the disk and its permissions"),
            )
        })?;
        let mut options = Options::default();
        options.create_if_missing(create);
        options.create_missing_column_families(create);
        options.set_max_total_wal_size(WAL_BYTES_MAX);
        options.set_max_background_jobs(2);
        options.set_keep_log_file_num(4);
        // A log entry that a follower acknowledged must be found again: stop at a damaged WAL, never skip over it.
        options.set_wal_recovery_mode(rocksdb::DBRecoveryMode::TolerateCorruptedTailRecords);
        let families = [LOG, META, SNAPSHOT].map(|name| {
            let mut family = Options::default();
            family.set_write_buffer_size(WRITE_BUFFER_BYTES);
            ColumnFamilyDescriptor::new(name, family)
        });
        let opened = Database::open_cf_descriptors(&options, path, families);
        let database = opened.map_err(|source| Error::Open { path: path.to_owned(), source })?;
        let database = Arc::new(database);
        let (sender, closed) = watch::channel(());
        let (pending, waiting) = sync_channel(SYNC_QUEUE);
        let notes = Arc::new(Notes::default());
        // What was found has been moved into tables, which are durable.
        let durable = Arc::new(AtomicU64::new(database.latest_sequence_number()));
        let times = Histogram::new(exponential_buckets(0.000_5, 2.0, 14));
        let sync_thread = thread::Builder::new().name("raft-log-sync".into());
        let sync_thread = {
            let database = Arc::clone(&database);
            let notes = Arc::clone(&notes);
            let durable = Arc::clone(&durable);
            let syncing = Syncing {
                database,
                notes,
                durable,
                times: times.clone(),
                clock: Clock::default(),
                path: path.to_owned(),
            };
            sync_thread.spawn(move || syncing.run(&waiting))?
        };
        let pending = Some(pending);
        let sync_thread = Some(sync_thread);
        let applied = Arc::default();
        let reserved_term = Mutex::default();
        let sync_times = times;
        let path = path.to_owned();
        let _closed = sender;
        let inner = Inner {
            pending,
            sync_thread,
            database,
            notes,
            durable,
            sync_times,
            applied,
            reserved_term,
            _closed,
            path,
            closed,
        };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// Whether it holds nothing but, perhaps, whose it is.
    fn is_unused(&self) -> io::Result<bool> {
        for name in [LOG, META, SNAPSHOT] {
            for item in self.database().iterator_cf(&self.family(name), IteratorMode::Start) {
                let (key, _) = item.map_err(|error| self.failed("look for a log", &error))?;
                if *key != *OWNER.as_bytes() {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    fn check_owner(&self, cluster: ClusterId, node: NodeId) -> Result<(), Error> {
        let expected = (cluster, node);
        let found = self.get::<DurableOwner>("owner", OWNER)?;
        match found.map(|owner| (owner.cluster, owner.node)) {
            Some(found) if found == expected => Ok(()),
            Some(found) => Err(Error::Owner { path: self.inner.path.clone(), found, expected }),
            None => Err(Error::Missing { path: self.inner.path.clone() }),
        }
    }

    pub(crate) fn database(&self) -> &Database {
        &self.inner.database
    }

    pub(crate) fn family(&self, name: &'static str) -> Arc<BoundColumnFamily<'_>> {
        self.inner.database.cf_handle(name).expect("every family is opened with the database")
    }

    /// A sealed value of the family `meta`.
    pub(crate) fn get<T: DeserializeOwned>(&self, what: &'static str, key: &str) -> io::Result<Option<T>> {
        let value = self.database().get_cf(&self.family(META), key).map_err(|error| self.failed(what, &error))?;
        value.map(|sealed| format::open(what, &sealed).map_err(|error| self.damaged(META, key, &error))).transpose()
    }

    /// Notes up to where the log is known to be committed.
    pub(crate) fn note_committed(&self, mark: DurableLogId) {
        self.note(COMMITTED, format::seal(&mark));
    }

    /// Puts a value into the family `meta` some time soon.
    pub(crate) fn note(&self, key: &'static str, sealed: Vec<u8>) {
        self.inner.notes.put(key, sealed);
    }

    /// Writes what was noted, without fsync.
    pub(crate) fn write_notes(&self) {
        self.inner.notes.write(self.database());
    }

    /// Adds what was noted to what is about to be written.
    pub(crate) fn write_notes_with(&self, batch: &mut WriteBatch) {
        self.inner.notes.write_with(self.database(), batch);
    }

    /// How many writes of all that this database ever had are durable. It only grows, over every restart.
    pub(crate) fn durable_writes(&self) -> u64 {
        self.inner.durable.load(Ordering::Acquire)
    }

    /// Up to where the log was last known to be committed.
    pub(crate) fn committed(&self) -> io::Result<Option<DurableLogId>> {
        self.write_notes();
        self.get(COMMITTED, COMMITTED)
    }

    /// How long syncs take, in seconds.
    pub(super) fn sync_times(&self) -> Histogram {
        self.inner.sync_times.clone()
    }

    pub(super) fn reserved_term(&self) -> MutexGuard<'_, u64> {
        self.inner.reserved_term.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// What is applied here.
    pub(super) fn applied(&self) -> &Arc<AppliedTerms> {
        &self.inner.applied
    }

    /// Puts a completion in line for the next fsync.
    pub(crate) fn sync(&self, pending: Pending) -> io::Result<()> {
        let ended = || io::Error::other("sync Raft log: its thread has ended");
        self.inner.pending.as_ref().ok_or_else(ended)?.send(pending).map_err(|_| ended())
    }

    /// Waits until everything written so far is on the disk.
    pub(crate) async fn synced(&self) -> io::Result<()> {
        let (sender, receiver) = oneshot::channel();
        self.sync(Pending::Write(sender))?;
        receiver.await.map_err(|_| io::Error::other("sync Raft log: its thread has ended"))?
    }

    /// RocksDB refused.
    pub(crate) fn failed(&self, what: &str, error: &rocksdb::Error) -> io::Error {
        let path = self.inner.path.display();
        io::Error::other(format!("{what} in {path}: {error}; check the disk"))
    }

    /// A value does not decode.
    pub(crate) fn damaged(&self, family: &str, key: impl std::fmt::Display, error: &format::Error) -> io::Error {
        let path = self.inner.path.display();
        io::Error::other(format!(
            "read key {key} of {family} in {path}: {error}; stop this coordinator, empty its data directory, start \
             it again and give it its place by `tidemill cluster replace`"
        ))
    }
}
