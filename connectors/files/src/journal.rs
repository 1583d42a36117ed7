//! Transactions with marks, for stores that only offer "create unless it exists".
//!
//! Each writer has numbered entries below `_tidemill/WRITER/journal`. Creating the next entry commits the hidden files
//! that it lists; any process may then rename them. A take-over occupies the number that the old writer needs next.

use object_store::{Error, ObjectStoreExt, PutMode};
use serde::{Deserialize, Serialize};
use tidemill::UserError;

use crate::location::Store;

#[derive(Default, Serialize, Deserialize)]
struct Entry {
    /// `None` if nothing was written yet.
    mark: Option<u64>,
    /// Each file's hidden and final path.
    files: Vec<(String, String)>,
}

#[derive(Clone)]
pub(crate) struct CommitJournal {
    store: Store,
    pub(crate) writer: String,
    /// The number of the newest known entry, or 0.
    newest: u64,
}

impl CommitJournal {
    /// Reads a writer's journal, and publishes what is committed. Returns the journal and its mark.
    pub(crate) fn read(store: Store, writer: &str) -> Result<(Self, Option<u64>), UserError> {
        let mut journal = Self { store, writer: writer.to_owned(), newest: 0 };
        let (store, mut entry) = (&journal.store, Entry::default());
        let entries = store.list(&journal.own("journal"))?.into_iter();
        if let Some((number, path)) =
            entries.filter_map(|file| Some((file.location.filename()?.parse::<u64>().ok()?, file.location))).max()
        {
            entry = serde_json::from_slice(&store.get(&path)?)?;
            journal.newest = number;
        }
        journal.publish(&entry)?;
        Ok((journal, entry.mark))
    }

    /// Shuts earlier writers out, and deletes their uncommitted files.
    pub(crate) fn take_over(store: &Store, writer: &str) -> Result<Self, UserError> {
        // A cancelled writer may still commit its current transaction.
        for _ in 0..10 {
            let (mut journal, mark) = Self::read(store.clone(), writer)?;
            if !journal.append(&Entry { mark, files: Vec::new() })? {
                continue;
            }
            for file in store.list(&journal.own("hidden"))? {
                let entry = file.location.filename().and_then(|name| name.split_once('-')?.0.parse::<u64>().ok());
                if entry.is_some_and(|entry| entry <= journal.newest) {
                    unless_gone(store.wait(store.objects.delete(&file.location)))?;
                }
            }
            return Ok(journal);
        }
        Err(format!("cannot fence writer {writer}: another job still commits under this name; stop that job").into())
    }

    /// Writes files, each with its final path, in one transaction.
    pub(crate) fn commit(
        &mut self,
        files: impl Iterator<Item = (String, Vec<u8>)>,
        mark: u64,
    ) -> Result<(), UserError> {
        let mut entry = Entry { mark: Some(mark), files: Vec::new() };
        for (path, bytes) in files {
            let hidden = self.own(&format!("hidden/{}-{}", self.newest + 1, entry.files.len()));
            self.store.wait(self.store.objects.put(&self.store.path(&hidden)?, bytes.into()))?;
            entry.files.push((hidden, path));
        }
        if self.append(&entry)? { self.publish(&entry) } else { Err("a later attempt fenced this writer".into()) }
    }

    fn own(&self, path: &str) -> String {
        format!("_tidemill/{}/{path}", self.writer)
    }

    /// Creates the next entry. Returns false if another process has created it.
    fn append(&mut self, entry: &Entry) -> Result<bool, UserError> {
        let (path, bytes) =
            (self.store.path(&self.own(&format!("journal/{}", self.newest + 1)))?, serde_json::to_vec(entry)?);
        match self.store.wait(self.store.objects.put_opts(&path, bytes.clone().into(), PutMode::Create.into())) {
            Ok(_) => self.newest += 1,
            // A request that was repeated meets its own entry. Only take-overs, which have no files, can be alike.
            Err(Error::AlreadyExists { .. }) if !entry.files.is_empty() && self.store.get(&path)? == bytes => {
                self.newest += 1
            }
            Err(Error::AlreadyExists { .. }) => return Ok(false),
            Err(error) => return Err(error.into()),
        }
        Ok(true)
    }

    fn publish(&self, entry: &Entry) -> Result<(), UserError> {
        let store = &self.store;
        let mut files = entry.files.iter();
        files.try_for_each(|(hidden, path)| {
            unless_gone(store.wait(store.objects.rename(&store.path(hidden)?, &store.path(path)?)))
        })
    }
}

/// Accepts that another process was faster.
fn unless_gone(result: object_store::Result<()>) -> Result<(), UserError> {
    match result {
        Ok(()) | Err(Error::NotFound { .. }) => Ok(()),
        Err(error) => Err(error.into()),
    }
}
