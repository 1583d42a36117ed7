//! Change capture: one reader copies a table, then follows its replication slot. A thread does the waiting.

mod connection;
mod copy;
mod pgoutput;
mod position;
mod slot;
mod stream;
mod value;
mod worker;

use std::hash::{BuildHasher, RandomState};
use std::marker::PhantomData;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crossbeam_channel::{Receiver, TryRecvError, bounded};
use tidemill::{Boundedness, Data, Discovery, Reading, Source, SourceOutput, SplitEnumerator, SplitReader, UserError};

use self::position::Position;
use self::worker::{Event, Options, Worker};
use crate::Change;
use crate::database::{Database, explain};

/// Most events between the thread and the task.
const EVENTS_MAX: usize = 1024;

/// The rows of a table, and then its changes in the order of their commits.
#[derive(Clone)]
#[must_use]
pub struct PostgresSource<T> {
    options: Options,
    rows: PhantomData<T>,
}

impl<T: Data> PostgresSource<T> {
    /// Captures a table, named as in SQL. The replication slot and a publication of the same name are created if missing.
    pub fn new(database: impl Into<Database>, table: impl Into<String>, slot: impl Into<String>) -> Self {
        let (database, table, slot) = (database.into(), table.into(), slot.into());
        let options = Options { database, table, publication: slot.clone(), slot, copies: true, piece_rows: 100_000 };
        Self { options, rows: PhantomData }
    }

    /// Names another publication, which must publish all changes of the table.
    pub fn publication(mut self, name: impl Into<String>) -> Self {
        self.options.publication = name.into();
        self
    }

    /// Leaves the existing rows out, and begins at the slot's position. The table then needs no primary key.
    pub fn changes_only(mut self) -> Self {
        self.options.copies = false;
        self
    }

    /// Sets how many existing rows one transaction copies. The default is 100,000.
    pub fn snapshot_chunk_rows(mut self, rows: usize) -> Self {
        self.options.piece_rows = rows.max(1);
        self
    }
}

impl<T: Data> Source for PostgresSource<T> {
    type Out = Change<T>;
    type Split = Position;
    type Enumerator = OneSplit;
    type Reader = ChangeReader<T>;

    fn boundedness(&self) -> Boundedness {
        Boundedness::Unbounded
    }

    fn enumerator(&self, _readers: u32, restored: Option<bool>) -> Result<OneSplit, UserError> {
        let first = Position::new(RandomState::new().hash_one(0), self.options.copies);
        Ok(OneSplit((restored != Some(true)).then_some(first)))
    }

    fn reader(&self, position: Position) -> Result<ChangeReader<T>, UserError> {
        let ((sender, events), completed) = (bounded(EVENTS_MAX), Arc::<AtomicU64>::default());
        let (options, start, link) = (self.options.clone(), position.clone(), Arc::downgrade(&completed));
        std::thread::Builder::new().name("change capture".to_owned()).spawn(move || {
            let action = format!("capture table {} with slot {}", options.table, options.slot);
            let ended = Worker::connect(options, start, sender.clone(), link).and_then(|mut worker| {
                slot::prepare(&mut worker)?;
                copy::run(&mut worker)?;
                stream::run(&mut worker)
            });
            if let Err(error) = ended {
                // Sending fails only after the task has ended.
                let _ = sender.send(Err(explain(&action, error)));
            }
        })?;
        Ok(ChangeReader { events, position, completed })
    }
}

/// Hands out the source's only split. `None` after that.
pub struct OneSplit(Option<Position>);

impl SplitEnumerator for OneSplit {
    type Split = Position;
    type State = bool;

    fn state(&self) -> bool {
        self.0.is_none()
    }

    fn discover(&mut self) -> Result<Discovery<Position>, UserError> {
        // Never `Done`: sub-tasks without the split would finish, and could not take it after rescaling.
        Ok(self.0.take().map_or(Discovery::Wait(Duration::from_secs(3600)), |first| Discovery::Splits(vec![first])))
    }
}

/// The task's end of the capture. Dropping it ends the thread.
pub struct ChangeReader<T> {
    events: Receiver<Result<Event<T>, UserError>>,
    position: Position,
    completed: Arc<AtomicU64>,
}

impl<T: Data> SplitReader for ChangeReader<T> {
    type Out = Change<T>;
    type Split = Position;

    fn read<O: SourceOutput<Change<T>>>(&mut self, out: &mut O) -> Result<Reading, UserError> {
        for _ in 0..EVENTS_MAX {
            let Event { step, change } = match self.events.try_recv() {
                Ok(event) => event?,
                Err(TryRecvError::Empty) => return Ok(Reading::Wait(Duration::from_millis(2))),
                Err(TryRecvError::Disconnected) => {
                    return Err("the capture's thread panicked; see the job's log".into());
                }
            };
            if let Some((change, time)) = change {
                out.emit_at(change, time);
            }
            self.position.advance(step);
            if out.is_interrupted() {
                break;
            }
        }
        Ok(Reading::More)
    }

    fn split(&self) -> Position {
        self.position.clone()
    }

    fn completed(&mut self, position: Position) -> Result<(), UserError> {
        self.completed.store(position.lsn.unwrap_or(0), Ordering::Relaxed);
        Ok(())
    }
}
