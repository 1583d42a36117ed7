//! Expands files, folders and glob patterns into a list of files.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use glob::{MatchOptions, glob_with};

use super::named_files::{FoundFile, Mark};

#[derive(Debug, thiserror::Error)]
#[error("list {}: {source}", path.display())]
pub(super) struct ListError {
    pub(super) path: PathBuf,
    pub(super) source: io::Error,
}

/// Lists files in the order of `paths`, sorted within each path. With `come_and_go`, skips files that vanish during the
/// listing and allows patterns without matches.
pub(super) fn list(paths: &[PathBuf], come_and_go: bool) -> Result<Vec<FoundFile>, ListError> {
    let mut list = List { come_and_go, files: Vec::new(), names: BTreeSet::new(), folders: BTreeSet::new() };
    for path in paths {
        match list.add(path, true) {
            Err(error) if error.source.kind() == io::ErrorKind::NotFound && is_pattern(path) => {
                list.add_matches(path)?
            }
            listed => listed?,
        }
    }
    Ok(list.files)
}

/// Returns whether a path contains glob characters.
fn is_pattern(path: &Path) -> bool {
    path.to_str().is_some_and(|path| path.contains(['*', '?', '[']))
}

struct List {
    come_and_go: bool,
    files: Vec<FoundFile>,
    names: BTreeSet<PathBuf>,
    /// Device and inode of each listed folder, so duplicate links and cycles are listed once.
    folders: BTreeSet<(u64, u64)>,
}

impl List {
    /// Adds a file, or a folder's content. Adds a pipe or device only if it was named explicitly.
    fn add(&mut self, path: &Path, is_named: bool) -> Result<(), ListError> {
        let with_path = |source| ListError { path: path.to_owned(), source };
        let metadata = fs::metadata(path).map_err(with_path)?;
        if !metadata.is_dir() {
            if (is_named || metadata.is_file()) && self.names.insert(path.to_owned()) {
                let mark = Mark::of(&metadata);
                let is_regular = metadata.is_file();
                self.files.push(FoundFile { path: path.to_owned(), mark, is_regular });
            }
            return Ok(());
        }
        if !self.folders.insert((metadata.dev(), metadata.ino())) {
            return Ok(());
        }
        let mut entries = Vec::new();
        for entry in fs::read_dir(path).map_err(with_path)? {
            let entry = entry.map_err(with_path)?;
            let name = entry.file_name();
            if !name.as_encoded_bytes().starts_with(b".") && !name.as_encoded_bytes().starts_with(b"_") {
                entries.push(entry.path());
            }
        }
        entries.sort();
        entries.iter().try_for_each(|entry| self.add_if_there(entry, false))
    }

    fn add_if_there(&mut self, path: &Path, is_named: bool) -> Result<(), ListError> {
        match self.add(path, is_named) {
            Err(error) if self.come_and_go && error.source.kind() == io::ErrorKind::NotFound => Ok(()),
            added => added,
        }
    }

    /// Adds a pattern's matches. A leading `.` or `_` in a name must appear literally in the pattern.
    fn add_matches(&mut self, pattern: &Path) -> Result<(), ListError> {
        let with_path = |source| ListError { path: pattern.to_owned(), source };
        let options =
            MatchOptions { case_sensitive: true, require_literal_separator: true, require_literal_leading_dot: true };
        let text = pattern.to_str().unwrap_or_default();
        let matches = glob_with(text, options)
            .map_err(|error| with_path(io::Error::new(io::ErrorKind::InvalidInput, error.to_string())))?;
        let means_hidden = text.rsplit('/').next().is_some_and(|name| name.starts_with('_'));
        let mut found = false;
        for path in matches {
            let path = path.map_err(|error| ListError { path: error.path().to_owned(), source: error.into() })?;
            let name = path.file_name().unwrap_or_default().as_encoded_bytes();
            if means_hidden || !name.starts_with(b"_") {
                found = true;
                self.add_if_there(&path, true)?;
            }
        }
        if found || self.come_and_go {
            return Ok(());
        }
        Err(with_path(io::Error::new(
            io::ErrorKind::NotFound,
            "No such file or directory, and none has a name of this pattern",
        )))
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    fn names(folder: &Path, paths: &[&str]) -> Vec<String> {
        let paths: Vec<PathBuf> = paths.iter().map(|path| folder.join(path)).collect();
        let files = list(&paths, false).unwrap();
        files.iter().map(|file| file.path.strip_prefix(folder).unwrap().display().to_string()).collect()
    }

    fn folder(files: &[&str]) -> tempfile::TempDir {
        let folder = tempfile::tempdir().unwrap();
        for file in files {
            let path = folder.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, "text").unwrap();
        }
        folder
    }

    #[test]
    fn a_folder_is_listed_in_order_and_without_hidden_names() {
        let folder = folder(&["c", "a", ".x", "_x", "b/z", "b/y", "b/.hidden/q"]);
        assert_eq!(names(folder.path(), &[""]), ["a", "b/y", "b/z", "c"]);
        let missing = folder.path().join("missing");
        assert_eq!(list(std::slice::from_ref(&missing), true).unwrap_err().path, missing);
    }

    #[test]
    fn a_socket_in_a_folder_is_no_file_and_one_that_is_named_is() {
        let folder = folder(&["a"]);
        let _socket = std::os::unix::net::UnixListener::bind(folder.path().join("socket")).unwrap();
        assert_eq!(names(folder.path(), &[""]), ["a"]);
        assert_eq!(names(folder.path(), &["socket"]), ["socket"]);
    }

    #[test]
    fn patterns_and_lists_name_each_file_once() {
        let folder = folder(&["2026-01/a.csv", "2026-01/b.txt", "2026-02/a.csv", "_a.csv", ".a.csv", "x[1].csv"]);
        assert_eq!(names(folder.path(), &["2026-*/*.csv"]), ["2026-01/a.csv", "2026-02/a.csv"]);
        assert_eq!(names(folder.path(), &["2026-02", "2026-??/a.*"]), ["2026-02/a.csv", "2026-01/a.csv"]);
        assert_eq!(names(folder.path(), &["x[1].csv", "*.csv"]), ["x[1].csv"], "a name that exists is no pattern");
        let none = folder.path().join("*.json");
        assert!(list(std::slice::from_ref(&none), false).unwrap_err().to_string().contains("*.json: No such file"));
        assert!(list(&[none], true).unwrap().is_empty());
    }

    #[test]
    fn a_folder_that_leads_to_itself_or_is_reached_twice_is_listed_once() {
        let folder = folder(&["2026/a", "x"]);
        symlink(".", folder.path().join("self")).unwrap();
        symlink("2026", folder.path().join("latest")).unwrap();
        assert_eq!(names(folder.path(), &[""]), ["2026/a", "x"]);
        symlink("loop", folder.path().join("loop")).unwrap();
        assert!(list(&[folder.path().to_owned()], false).is_err());
    }
}
