//! Finds a folder's new files, and their parts.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::time::{Instant, SystemTime};

use serde::{Deserialize, Serialize};
use tidemill::folder::UploadNotices;
use tidemill::watching::{MEMORY, Novelty, change_refusal, novelties};
use tidemill::{Data, Discovery, SplitEnumerator, UserError, permanent};

use super::{FolderSource, PartPosition, unreadable};
use crate::format::ReadFormat;
use crate::listing::{FoundFile, ScannedFolder, refuse_table};

/// Snapshots store this type.
#[derive(Clone, Serialize, Deserialize)]
pub struct FolderListing {
    /// The files whose parts are yet to be handed out, the next file last.
    left: Vec<FoundFile>,
    /// The files of a watched folder by path, each with the time since which it is gone. `None` if it is not watched.
    seen: Option<BTreeMap<String, (FoundFile, Option<SystemTime>)>>,
    /// The folder's path or URL. `None` in snapshots of 4fdad5b.
    #[serde(default)]
    folder: Option<String>,
}

impl FolderListing {
    pub(super) fn once(left: Vec<FoundFile>) -> Self {
        Self { left, seen: None, folder: None }
    }
}

pub struct FilePartEnumerator<T, F> {
    source: FolderSource<T, F>,
    state: FolderListing,
    /// `None` before this attempt's first listing.
    listed_at: Option<Instant>,
    uploads: UploadNotices,
}

impl<T: Data, F: ReadFormat<T>> FilePartEnumerator<T, F> {
    pub(super) fn new(source: FolderSource<T, F>, restored: Option<FolderListing>) -> Result<Self, UserError> {
        let (url, is_watched) = (&source.location.url, source.watch_interval.is_some());
        refuse_table(source.store()?, url, false)?;
        let mut state = match restored {
            Some(state) if state.seen.is_some() == is_watched => state,
            Some(_) => {
                return Err(permanent(
                    "FolderSource::watch differs from the savepoint; undo that, or change the source's uid",
                ));
            }
            None if is_watched => FolderListing { left: Vec::new(), seen: Some(BTreeMap::new()), folder: None },
            None => {
                let listing = ScannedFolder::of(source.store()?, url, false)?;
                UploadNotices::default().tell(listing.uploads.clone(), false);
                listing.require_files(url)?;
                FolderListing::once(listing.files.into_iter().rev().collect())
            }
        };
        let folder = source.store()?.name();
        if let Some(stored) = state.folder.replace(folder.clone()).filter(|stored| *stored != folder) {
            let advice = "name that folder, or give the source another uid to read this one from its start";
            return Err(permanent(format!(
                "cannot read {folder}: the restored state belongs to folder {stored}; {advice}"
            )));
        }
        Ok(Self { source, state, listed_at: None, uploads: Default::default() })
    }

    /// Queues the files that were not seen before.
    fn look(&mut self) -> Result<(), UserError> {
        let (store, now) = (self.source.store()?, SystemTime::now());
        let (url, seen) = (&self.source.location.url, self.state.seen.get_or_insert_default());
        let ScannedFolder { mut files, uploads, .. } = ScannedFolder::of(store, url, true)?;
        self.uploads.tell(uploads, true);
        if files.is_empty() && url.contains(['*', '?']) {
            return Err(permanent(format!("{url} is a pattern, but the source does not expand globs; name a folder")));
        }
        if files.is_empty() && self.listed_at.is_none() {
            // A closed log must not fail the job.
            let _ = writeln!(std::io::stderr(), "{url} has no files yet");
        }
        // An empty file may be about to be written.
        files.retain(|file| file.size > 0);
        files.retain(|file| !self.source.left_out.contains(&format!("{}/{}", store.base, file.path)));
        let novelties = novelties(seen.values().map(|(file, gone)| (file, gone.is_none())), &files);
        let present: BTreeSet<_> = files.iter().map(|file| &file.path).collect();
        seen.retain(|path, (_, gone)| {
            present.contains(path) || now.duration_since(*gone.get_or_insert(now)).unwrap_or_default() < MEMORY
        });
        for (file, novelty) in files.into_iter().zip(novelties).rev() {
            match novelty {
                Novelty::New => self.state.left.push(file.clone()),
                Novelty::Changed => return Err(permanent(change_refusal(&format!("{}/{}", store.base, file.path)))),
                Novelty::Known => {}
            }
            seen.insert(file.path.clone(), (file, None));
        }
        Ok(())
    }
}

impl<T: Data, F: ReadFormat<T>> SplitEnumerator for FilePartEnumerator<T, F> {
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
        let parts = if found.size == 0 || self.source.left_out.contains(&file.name()) {
            0
        } else {
            self.source.format.parts(&file).map_err(|error| unreadable(&file, &error))?
        };
        Ok(Discovery::Splits((0..parts).map(|part| PartPosition { file: found.clone(), part, handled: 0 }).collect()))
    }
}
