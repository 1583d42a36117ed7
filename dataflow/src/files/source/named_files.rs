//! Tracks discovered files so that none is read twice, even after a rename or a folder outage.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};

use super::watching::{MEMORY, Novelty, WatchedFile, novelties};
use crate::support::any_path;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct FoundFile {
    pub(super) path: PathBuf,
    pub(super) mark: FileIdentity,
    /// Whether this is a regular file. Pipes and devices have no length.
    pub(super) is_regular: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct FilePosition {
    pub(super) path: PathBuf,
    pub(super) byte: u64,
}

/// Metadata that identifies a file independently of its name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct FileIdentity {
    inode: u64,
    /// Nanoseconds since the Unix epoch, or 0 if the file system has no creation times.
    created: u64,
    pub(super) length: u64,
    modified: u64,
}

impl FileIdentity {
    pub(super) fn of(metadata: &Metadata) -> Self {
        let nanoseconds = |time: std::io::Result<SystemTime>| {
            let since = time.ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
            since.and_then(|since| u64::try_from(since.as_nanos()).ok()).unwrap_or(0)
        };
        Self {
            inode: metadata.ino(),
            created: nanoseconds(metadata.created()),
            length: metadata.len(),
            modified: nanoseconds(metadata.modified()),
        }
    }
}

impl WatchedFile for FoundFile {
    type Identity = (u64, u64);

    fn path(&self) -> &Path {
        &self.path
    }

    /// The inode alone is not enough, because file systems reuse inodes.
    fn identity(&self) -> Option<(u64, u64)> {
        let FileIdentity { inode, created, modified, .. } = self.mark;
        Some((inode, if created == 0 { modified } else { created }))
    }

    fn has_content_of(&self, other: &Self) -> bool {
        (self.mark.length, self.mark.modified) == (other.mark.length, other.mark.modified)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct DiscoveredFile {
    /// `None` if restored from an earlier release's format, which stores only the path.
    mark: Option<FileIdentity>,
    /// Seconds since the epoch.
    last_seen: u64,
    /// Whether the last scan found the file.
    present: bool,
}

/// The files already emitted as splits.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<String>", into = "Vec<String>")]
pub(super) struct DiscoveredFiles {
    /// A watched folder's files, by path.
    watched: BTreeMap<PathBuf, DiscoveredFile>,
    /// Start of a bounded input's next split. `None` before the first split and after the last.
    pub(super) next: Option<FilePosition>,
    /// The paths that name a bounded input. Empty when watching, and in snapshots of 4fdad5b.
    pub(super) input: BTreeSet<PathBuf>,
}

impl DiscoveredFiles {
    /// Judges a scan's files. A restored job may find copies of its input, with other inodes and times.
    pub(super) fn judge(&self, found: &[FoundFile], is_restored: bool) -> Vec<Novelty> {
        let marks: BTreeMap<_, _> = found.iter().map(|file| (&file.path, file.mark)).collect();
        let inodes: BTreeSet<_> = found.iter().map(|file| file.mark.inode).collect();
        let known = self.watched.iter().filter_map(|(path, seen)| {
            let may_be_copied = |was: FileIdentity| is_restored && seen.present && !inodes.contains(&was.inode);
            let is_copy =
                |now: &FileIdentity| seen.mark.is_none_or(|was| may_be_copied(was) && was.length == now.length);
            let mark = marks.get(path).copied().filter(is_copy).or(seen.mark)?;
            (mark.length > 0).then(|| (FoundFile { path: path.clone(), mark, is_regular: true }, seen.present))
        });
        let known: Vec<_> = known.collect();
        novelties(known.iter().map(|(file, present)| (file, *present)), found)
    }

    /// Remembers a scan's files.
    pub(super) fn remember(&mut self, found: &[FoundFile], now: u64) {
        self.watched.retain(|_, seen| {
            seen.present = false;
            now.saturating_sub(seen.last_seen) < MEMORY.as_secs()
        });
        let present = |mark| DiscoveredFile { mark: Some(mark), last_seen: now, present: true };
        self.watched.extend(found.iter().map(|file| (file.path.clone(), present(file.mark))));
    }
}

/// Delimits the metadata that precedes a path in checkpoints; no path contains NUL. The first release's format has
/// paths only. The entry for `next` has a single number as its metadata, and those for `input` have none.
const SEPARATOR: char = '\0';

impl From<DiscoveredFiles> for Vec<String> {
    fn from(files: DiscoveredFiles) -> Self {
        let text = |(path, seen): (PathBuf, DiscoveredFile)| {
            let path = any_path::to_text(&path);
            let Some(FileIdentity { inode, created, length, modified }) = seen.mark else { return path };
            let last_seen = seen.last_seen;
            let present = u8::from(seen.present);
            format!("{SEPARATOR}{inode} {created} {length} {modified} {last_seen} {present}{SEPARATOR}{path}")
        };
        let next = files
            .next
            .map(|FilePosition { path, byte }| format!("{SEPARATOR}{byte}{SEPARATOR}{}", any_path::to_text(&path)));
        let input = files.input.into_iter().map(|path| format!("{SEPARATOR}{SEPARATOR}{}", any_path::to_text(&path)));
        files.watched.into_iter().map(text).chain(next).chain(input).collect()
    }
}

impl From<Vec<String>> for DiscoveredFiles {
    fn from(stored: Vec<String>) -> Self {
        let mut files = Self::default();
        for text in stored {
            let marked = text.strip_prefix(SEPARATOR).and_then(|text| text.split_once(SEPARATOR));
            let numbers = marked.map(|(numbers, _)| numbers.split(' ').map_while(|number| number.parse().ok()));
            let (path, seen) = match (marked, numbers.map(Iterator::collect::<Vec<u64>>).as_deref()) {
                (Some(("", path)), _) => {
                    files.input.extend(any_path::from_text(path.to_owned()));
                    continue;
                }
                (Some((_, path)), Some(&[byte])) => {
                    files.next = any_path::from_text(path.to_owned()).map(|path| FilePosition { path, byte });
                    continue;
                }
                (Some((_, path)), Some(&[inode, created, length, modified, last_seen, present])) => {
                    let mark = Some(FileIdentity { inode, created, length, modified });
                    (path.to_owned(), DiscoveredFile { mark, last_seen, present: present == 1 })
                }
                // A bare path: the file was present at the checkpoint.
                _ => (text, DiscoveredFile { mark: None, last_seen: u64::MAX, present: true }),
            };
            files.watched.extend(any_path::from_text(path).map(|path| (path, seen)));
        }
        files
    }
}

#[cfg(test)]
mod tests {
    use std::slice::from_ref;

    use super::*;

    /// Builds a file whose modification time equals its length.
    fn file(path: &str, inode: u64, length: u64) -> FoundFile {
        let mark = FileIdentity { inode, created: inode + 100, length, modified: length };
        FoundFile { path: path.into(), mark, is_regular: true }
    }

    /// Returns the names of a scan's new files, and those of changed files behind `!`.
    fn look(seen: &mut DiscoveredFiles, found: &[FoundFile], now: u64) -> Vec<String> {
        let novelties = seen.judge(found, false);
        seen.remember(found, now);
        let name = |(file, novelty): (&FoundFile, Novelty)| match novelty {
            Novelty::New => Some(file.path.display().to_string()),
            Novelty::Changed => Some(format!("!{}", file.path.display())),
            Novelty::Known => None,
        };
        found.iter().zip(novelties).filter_map(name).collect()
    }

    /// Returns each scan's new files. Scans are one second apart, each after a checkpoint round trip.
    fn looks(looks: &[&[FoundFile]]) -> Vec<Vec<String>> {
        let mut seen = DiscoveredFiles::default();
        let mut new = Vec::new();
        for (second, found) in (0..).zip(looks) {
            let stored = crate::record::encode(&vec![seen]).unwrap();
            seen = crate::record::decode(&stored).unwrap().remove(0);
            new.push(look(&mut seen, found, second));
        }
        new
    }

    #[test]
    fn renamed_or_briefly_missing_file_is_listed_once() {
        let one = file("one.log", 1, 10);
        let two = file("two.log", 2, 20);
        let both = [one.clone(), two.clone()];
        assert_eq!(looks(&[&both, &both]), [vec!["one.log", "two.log"], vec![]]);
        assert_eq!(looks(&[&both, &[], &both])[1..], [[""; 0]; 2], "a share that was away");
        assert_eq!(looks(&[&both, &[file("one.log.1", 1, 10), two.clone()]])[1], [""; 0], "renamed");
        assert_eq!(looks(&[&both, &[file("one.log", 1, 11), two.clone()]])[1], ["!one.log"], "longer");
        assert_eq!(
            looks(&[&both, &[file("one.log", 3, 11), two.clone()]])[1],
            ["!one.log"],
            "written anew in its place"
        );
        assert_eq!(looks(&[&both, &[], &[file("one.log", 7, 10)]])[2], [""; 0], "back on another file system");
    }

    #[test]
    fn new_file_with_a_reused_name_is_listed() {
        let one = file("one.log", 1, 10);
        let rotated = [file("one.log", 2, 5), file("one.log.1", 1, 10)];
        assert_eq!(looks(&[from_ref(&one), &rotated, &rotated])[1..], [vec!["one.log"], vec![]]);
        assert_eq!(looks(&[from_ref(&one), &[], &[file("one.log", 2, 5)]])[2], ["one.log"], "deleted, and another one");
    }

    #[test]
    fn changed_inode_marks_a_file_as_changed_except_after_a_restore() {
        let mut seen = DiscoveredFiles::default();
        seen.remember(&[file("a", 1, 10)], 0);
        let mut copy = file("a", 2, 10);
        copy.mark.modified += 1;
        assert_eq!(seen.judge(from_ref(&copy), true), [Novelty::Known]);
        assert_eq!(seen.judge(from_ref(&copy), false), [Novelty::Changed]);
        assert_eq!(seen.judge(&[copy, file("a.1", 1, 10)], true), [Novelty::New, Novelty::Known], "rotated");
    }

    #[test]
    fn long_deleted_files_are_forgotten() {
        let mut seen = DiscoveredFiles::default();
        seen.remember(&[file("one.log", 1, 10)], 0);
        assert!(look(&mut seen, &[], MEMORY.as_secs() - 1).is_empty() && !seen.watched.is_empty());
        assert!(look(&mut seen, &[], MEMORY.as_secs()).is_empty() && seen.watched.is_empty());
    }

    #[test]
    fn file_names_stored_by_the_first_release_are_recognized() {
        let first: BTreeSet<PathBuf> = ["in/a".into(), "in/b".into()].into();
        let stored = crate::record::encode(&vec![first]).unwrap();
        let mut seen: DiscoveredFiles = crate::record::decode(&stored).unwrap().remove(0);
        assert_eq!(look(&mut seen, &[file("in/a", 1, 1), file("in/c", 3, 3)], 9), ["in/c"]);
    }
}
