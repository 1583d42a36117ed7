//! Lists a folder's files, by the same rules on disk and in S3.

use std::collections::BTreeSet;
use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt;

use object_store::ObjectStoreExt;
use serde::{Deserialize, Serialize};
use tidemill::{UserError, permanent};

use crate::location::{Store, store_error};

/// The hidden folders of table formats, whose data files include deleted rows.
const TABLES: [(&str, &str); 2] = [("_delta_log", "Delta"), (".hoodie", "Hudi")];

/// Hidden names that writers leave beside their output, even if it is empty.
const LEFTOVERS: [&str; 6] = ["_tidemill", "_temporary", "_SUCCESS", "_started", "_committed", "._SUCCESS"];

/// Snapshots store this type.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FoundFile {
    /// The path in its store, without a leading slash.
    pub(crate) path: String,
    pub(crate) size: u64,
    /// The ETag, or the inode and the time of modification. `None` in snapshots of 4fdad5b.
    pub(crate) version: Option<String>,
}

pub(crate) fn local_version(metadata: &Metadata) -> String {
    format!("{}-{}.{}", metadata.ino(), metadata.mtime(), metadata.mtime_nsec())
}

#[derive(Default)]
pub(crate) struct Listing {
    pub(crate) files: Vec<FoundFile>,
    /// The names that were left out, without what lies below them.
    hidden: BTreeSet<String>,
    /// The device and inode of each folder, so that one with several links is read once.
    folders: BTreeSet<(u64, u64)>,
}

/// A partition's field may begin with an underscore.
fn is_hidden(name: &str, is_folder: bool) -> bool {
    name.starts_with('.') || name.starts_with('_') && !(is_folder && name.contains('='))
}

impl Listing {
    /// Lists the files in the order of their paths. A folder that does not exist is empty.
    pub(crate) fn of(store: &Store, url: &str) -> Result<Self, UserError> {
        let mut listing = Self::default();
        let listed: Result<(), UserError> = if store.is_local() {
            listing.walk(store.root.as_ref()).map_err(Into::into)
        } else {
            listing.ask(store).map_err(Into::into)
        };
        listed.map_err(|error| store_error(&format!("list {url}"), error.as_ref()))?;
        if let Some((_, format)) = TABLES.iter().find(|(folder, _)| listing.hidden.contains(*folder)) {
            return Err(permanent(format!(
                "{url} holds a {format} table, whose files include deleted rows; export the table"
            )));
        }
        listing.files.sort_by(|one, other| one.path.cmp(&other.path));
        Ok(listing)
    }

    /// Refuses a folder without files, unless a writer has marked it as its output.
    pub(crate) fn require_files(&self, url: &str) -> Result<(), UserError> {
        let is_leftover = |name: &&String| LEFTOVERS.iter().any(|start| name.starts_with(start));
        match self.hidden.iter().find(|name| !is_leftover(name)) {
            _ if !self.files.is_empty() => Ok(()),
            Some(name) => Err(permanent(format!(
                "{url} has only hidden names, such as {name}; rename them, or name one as the path"
            ))),
            None if self.hidden.is_empty() => Err(permanent(format!("{url} has no files; check the path"))),
            None => Ok(()),
        }
    }

    fn ask(&mut self, store: &Store) -> object_store::Result<()> {
        let mut objects = store.list("")?;
        if objects.is_empty() && !store.root.as_ref().is_empty() {
            match store.wait(store.objects.head(&store.root)) {
                Err(object_store::Error::NotFound { .. }) => {}
                found => objects.push(found?),
            }
        }
        for object in objects {
            let parts: Vec<_> = object.location.prefix_match(&store.root).into_iter().flatten().collect();
            match parts.iter().enumerate().find(|(at, part)| is_hidden(part.as_ref(), at + 1 < parts.len())) {
                Some((_, part)) => drop(self.hidden.insert(part.as_ref().to_owned())),
                None => self.files.push(FoundFile {
                    path: object.location.to_string(),
                    size: object.size,
                    version: object.e_tag.clone(),
                }),
            }
        }
        Ok(())
    }

    fn walk(&mut self, path: &str) -> io::Result<()> {
        let metadata = match fs::metadata(format!("/{path}")) {
            // A link that leads nowhere stands for data that is missing.
            Err(error)
                if error.kind() == io::ErrorKind::NotFound && fs::symlink_metadata(format!("/{path}")).is_err() =>
            {
                return Ok(());
            }
            Err(error) if fs::read_link(format!("/{path}")).is_ok() => {
                return Err(io::Error::new(
                    io::ErrorKind::InvalidData,
                    format!("the link /{path} leads nowhere: {error}"),
                ));
            }
            found => found?,
        };
        if metadata.is_file() {
            self.files.push(FoundFile {
                path: path.to_owned(),
                size: metadata.len(),
                version: Some(local_version(&metadata)),
            });
        }
        if !metadata.is_dir() || !self.folders.insert((metadata.dev(), metadata.ino())) {
            return Ok(());
        }
        let mut entries = Vec::new();
        for entry in fs::read_dir(format!("/{path}"))? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if is_hidden(&name, entry.path().is_dir()) {
                self.hidden.insert(name);
            } else if entry.file_name().to_str().is_none() {
                return Err(io::Error::new(io::ErrorKind::InvalidData, format!("the name {name:?} is no UTF-8")));
            } else {
                entries.push((entry.path().is_symlink(), name));
            }
        }
        // A folder's own name comes before its links, because it may name a partition.
        entries.sort();
        entries.iter().try_for_each(|(_, name)| self.walk(format!("{path}/{name}").trim_start_matches('/')))
    }
}
