//! File operations for output that survives a power loss. A file is synced before its rename, and the rename is synced
//! before it is reported.
//!
//! All file sinks use these functions, so tests can check the order of operations.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::{fmt, io};

use rustix::fs::{CWD, RenameFlags, renameat_with};
use rustix::io::Errno;
use tidemill_model::mutant::{self, Mutant};

/// Creates a folder and its missing ancestors, and syncs their directory entries.
pub(super) fn create_folder(folder: &Path) -> io::Result<()> {
    tidemill_durable::create_folder_with(folder, sync_folder)
}

pub(super) fn sync_file(file: &File, path: &Path) -> io::Result<()> {
    if mutant::active(Mutant::RenameWithoutSync) {
        return Ok(());
    }
    file.sync_all()?;
    note(format_args!("sync file {}", path.display()));
    Ok(())
}

pub(super) fn sync_folder(folder: &Path) -> io::Result<()> {
    tidemill_durable::sync_folder(folder)?;
    note(format_args!("sync folder {}", folder.display()));
    Ok(())
}

pub(super) fn rename(from: &Path, to: &Path, flags: RenameFlags) -> Result<(), Errno> {
    match renameat_with(CWD, from, CWD, to, flags) {
        // Network file systems do not support rename flags.
        Err(Errno::INVAL) if flags == RenameFlags::NOREPLACE => rename_in_steps(from, to).map_err(errno)?,
        renamed => renamed?,
    }
    note(format_args!("rename {} to {}", from.display(), to.display()));
    Ok(())
}

/// Renames without replacing, on file systems that cannot do so atomically.
fn rename_in_steps(from: &Path, to: &Path) -> io::Result<()> {
    let what = fs::symlink_metadata(from)?;
    if what.is_dir() {
        return match fs::symlink_metadata(to) {
            Ok(_) => Err(Errno::EXIST.into()),
            Err(_) => fs::rename(from, to),
        };
    }
    match fs::hard_link(from, to) {
        // If both names share an inode, an earlier rename was interrupted after the link; complete it.
        Err(error) if fs::symlink_metadata(to).is_ok_and(|there| there.ino() != what.ino()) => return Err(error),
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
        Ok(()) | Err(_) => {}
    }
    fs::remove_file(from)
}

fn errno(error: io::Error) -> Errno {
    Errno::from_io_error(&error).unwrap_or(Errno::IO)
}

/// Records an operation for tests.
#[inline]
fn note(step: fmt::Arguments<'_>) {
    #[cfg(test)]
    record::note(step);
    let _ = step;
}

/// A per-thread log of operations, for tests.
#[cfg(test)]
pub(super) mod record {
    use std::cell::RefCell;
    use std::fmt;
    use std::path::Path;

    thread_local! {
        static STEPS: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
    }

    pub(super) fn note(step: fmt::Arguments<'_>) {
        STEPS.with_borrow_mut(|steps| steps.push(step.to_string()));
    }

    /// Takes the logged operations, one per line, with paths relative to `folder`.
    pub(in crate::files::sink) fn take(folder: &Path) -> String {
        let prefix = format!("{}/", folder.display());
        let line = |step: String| (step + "/").replace(&prefix, "").trim_end_matches(['/', ' ']).to_owned() + "\n";
        STEPS.take().into_iter().map(line).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn non_atomic_rename_never_overwrites_and_can_be_retried() {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name);
        let taken = |from: &str, to: &str| rename_in_steps(&path(from), &path(to)).map_err(errno);
        fs::write(path("a"), "a").unwrap();
        fs::write(path("b"), "b").unwrap();
        assert_eq!(taken("a", "b"), Err(Errno::EXIST));
        assert_eq!(taken("a", "c"), Ok(()));
        assert_eq!(taken("a", "c"), Err(Errno::NOENT));
        fs::hard_link(path("b"), path("d")).unwrap();
        assert_eq!(taken("b", "d"), Ok(()));
        fs::create_dir(path("e")).unwrap();
        assert_eq!(taken("e", "c"), Err(Errno::EXIST));
        assert_eq!(taken("e", "f"), Ok(()));
        let mut names: Vec<_> = fs::read_dir(folder.path()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        names.sort();
        assert_eq!(names, ["c", "d", "f"]);
        assert_eq!((fs::read(path("c")).unwrap(), fs::read(path("d")).unwrap()), (b"a".to_vec(), b"b".to_vec()));
    }
}
