//! Finds a folder's new files, and their parts.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::time::{Duration, Instant, SystemTime};

use serde::{Deserialize, Serialize};
use tidemill::{Data, Discovery, SplitEnumerator, UserError, permanent};

use super::{FolderSource, PartPosition, unreadable};
use crate::format::ReadFormat;
use crate::listing::{FoundFile, Listing};

/// How long a watched file that is gone is remembered. Its folder may only be unmounted.
const MEMORY: Duration = Duration::from_secs(24 * 3600);

/// Snapshots store this type.
#[derive(Clone, Serialize, Deserialize)]
pub struct FolderListing {
    /// The files whose parts are yet to be handed out, the next file last.
    left: Vec<FoundFile>,
    /// The files of a watched folder by path, each with the time since which it is gone. `None` if it is not watched.
    seen: Option<BTreeMap<String, (FoundFile, Option<SystemTime>)>>,
}

impl FolderListing {
    pub(super) fn once(left: Vec<FoundFile>) -> Self {
        Self { left, seen: None }
    }
}

/// The enumerator of the files' parts.
pub struct Parts<T, F> {
    source: FolderSource<T, F>,
    state: FolderListing,
    /// `None` before this attempt's first listing.
    listed_at: Option<Instant>,
}

impl<T: Data, F: ReadFormat<T>> Parts<T, F> {
    pub(super) fn new(source: FolderSource<T, F>, restored: Option<FolderListing>) -> Result<Self, UserError> {
        let (url, is_watched) = (&source.location.url, source.watch_interval.is_some());
        let state = match restored {
            Some(state) if state.seen.is_some() == is_watched => state,
            Some(_) => {
                return Err(permanent(
                    "FolderSource::watch differs from the savepoint; undo that, or change the source's uid",
                ));
            }
            None if is_watched => FolderListing { left: Vec::new(), seen: Some(BTreeMap::new()) },
            None => {
                let listing = Listing::of(source.store()?, url)?;
                listing.require_files(url)?;
                FolderListing::once(listing.files.into_iter().rev().collect())
            }
        };
        Ok(Self { source, state, listed_at: None })
    }

    /// Queues the files that were not seen before.
    fn look(&mut self) -> Result<(), UserError> {
        let (store, now) = (self.source.store()?, SystemTime::now());
        let (files, seen) =
            (Listing::of(store, &self.source.location.url)?.files, self.state.seen.get_or_insert_default());
        let present: BTreeSet<&String> = files.iter().map(|file| &file.path).collect();
        seen.retain(|path, (_, gone)| {
            present.contains(path) || now.duration_since(*gone.get_or_insert(now)).unwrap_or_default() < MEMORY
        });
        // On disk, a version is that of one inode, whatever its name. In S3, equal contents have equal versions.
        let renamed: BTreeSet<_> =
            seen.values().filter(|_| store.is_local()).map(|(file, _)| (file.version.clone(), file.size)).collect();
        // An empty file may be about to be written.
        for file in files.into_iter().rev().filter(|file| file.size > 0) {
            match seen.insert(file.path.clone(), (file.clone(), None)) {
                Some((known, _)) if known == file => {}
                Some((_, None)) => {
                    let advice = "move it away; write files under a name that begins with a dot, and rename them";
                    return Err(permanent(format!(
                        "{}/{} has changed since the job read it; {advice}",
                        store.base, file.path
                    )));
                }
                _ if renamed.contains(&(file.version.clone(), file.size)) => {}
                Some(_) | None => self.state.left.push(file),
            }
        }
        Ok(())
    }
}

impl<T: Data, F: ReadFormat<T>> SplitEnumerator for Parts<T, F> {
    type Split = PartPosition;
    type State = FolderListing;

    fn state(&self) -> FolderListing {
        self.state.clone()
    }

    fn discover(&mut self) -> Result<Discovery<PartPosition>, UserError> {
        let Some(found) = self.state.left.pop() else {
            let Some(interval) = self.source.watch_interval else { return Ok(Discovery::Done) };
            if let Some(wait) = self.listed_at.and_then(|at| interval.checked_sub(at.elapsed())) {
                return Ok(Discovery::Wait(wait));
            }
            self.look()?;
            self.listed_at = Some(Instant::now());
            return if self.state.left.is_empty() { Ok(Discovery::Wait(interval)) } else { self.discover() };
        };
        let file = self.source.file(&found)?;
        // In S3, tools mark folders with empty objects.
        if found.size == 0
            && !F::MAY_BE_EMPTY
            && self.state.left.iter().all(|other| !other.path.starts_with(&format!("{}/", found.path)))
        {
            // A closed log must not fail the job.
            let _ = writeln!(std::io::stderr(), "skipped {}, which is empty", file.name());
        }
        let parts = if found.size == 0 {
            0
        } else {
            self.source.format.parts(&file).map_err(|error| unreadable(&file, &error))?
        };
        Ok(Discovery::Splits((0..parts).map(|part| PartPosition { file: found.clone(), part, handled: 0 }).collect()))
    }
}
