//! Expands files, folders and glob patterns into a list of files.

use std::fs::Metadata;
use std::path::{Path, PathBuf};
use std::{fs, io};

use glob::{MatchOptions, glob_with};

use super::folder::{Listing, UploadNotices, retain_one_name};
use super::named_files::{FileIdentity, FoundFile};

#[derive(Debug, thiserror::Error)]
#[error("{}: {source}", path.display())]
pub(super) struct ListError {
    pub(super) path: PathBuf,
    pub(super) source: io::Error,
}

/// Lists files in the order of `paths`, sorted within each path. With `come_and_go`, skips files that vanish during the
/// listing and allows patterns without matches.
pub(super) fn list(
    paths: &[PathBuf],
    come_and_go: bool,
    notices: &mut UploadNotices,
) -> Result<Vec<FoundFile>, ListError> {
    let mut list = ListingBuilder { come_and_go, files: Vec::new(), uploads: Vec::new() };
    for path in paths {
        match list.add(path) {
            Err(error) if error.source.kind() == io::ErrorKind::NotFound && is_pattern(path) => {
                list.add_matches(path)?
            }
            listed => listed?,
        }
    }
    notices.tell(list.uploads.into_iter().map(|(path, metadata)| (path, metadata.len())), come_and_go);
    retain_one_name(&mut list.files);
    let found = |(path, metadata): (_, Metadata)| FoundFile {
        path,
        mark: FileIdentity::of(&metadata),
        is_regular: metadata.is_file(),
    };
    Ok(list.files.into_iter().map(found).collect())
}

fn is_pattern(path: &Path) -> bool {
    path.to_str().is_some_and(|path| path.contains(['*', '?', '[']))
}

struct ListingBuilder {
    come_and_go: bool,
    files: Vec<(PathBuf, Metadata)>,
    uploads: Vec<(PathBuf, Metadata)>,
}

impl ListingBuilder {
    /// Adds a folder's content, or else the file, pipe or device itself.
    fn add(&mut self, path: &Path) -> Result<(), ListError> {
        let with_path = |source| ListError { path: path.to_owned(), source };
        let metadata = fs::metadata(path).map_err(with_path)?;
        if metadata.is_dir() {
            let listing = Listing::of_disk(path, self.come_and_go).map_err(with_path)?;
            self.files.extend(listing.files);
            self.uploads.extend(listing.uploads);
        } else {
            self.files.push((path.to_owned(), metadata));
        }
        Ok(())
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
                match self.add(&path) {
                    Err(error) if self.come_and_go && error.source.kind() == io::ErrorKind::NotFound => {}
                    added => added?,
                }
            }
        }
        if found || self.come_and_go {
            return Ok(());
        }
        Err(with_path(io::Error::new(
            io::ErrorKind::NotFound,
            "No such file or directory, and no name matches this pattern",
        )))
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    fn list(paths: &[PathBuf], come_and_go: bool) -> Result<Vec<FoundFile>, ListError> {
        super::list(paths, come_and_go, &mut UploadNotices::default())
    }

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
    fn socket_is_listed_only_when_named_explicitly() {
        let folder = folder(&["a"]);
        let _socket = std::os::unix::net::UnixListener::bind(folder.path().join("socket")).unwrap();
        assert_eq!(names(folder.path(), &[""]), ["a"]);
        assert_eq!(names(folder.path(), &["socket"]), ["socket"]);
    }

    #[test]
    fn overlapping_patterns_and_paths_list_each_file_once() {
        let folder = folder(&["2026-01/a.csv", "2026-01/b.txt", "2026-02/a.csv", "_a.csv", ".a.csv", "x[1].csv"]);
        assert_eq!(names(folder.path(), &["2026-*/*.csv"]), ["2026-01/a.csv", "2026-02/a.csv"]);
        assert_eq!(names(folder.path(), &["2026-02", "2026-??/a.*"]), ["2026-02/a.csv", "2026-01/a.csv"]);
        assert_eq!(names(folder.path(), &["x[1].csv", "*.csv"]), ["x[1].csv"], "a name that exists is no pattern");
        let none = folder.path().join("*.json");
        assert!(list(std::slice::from_ref(&none), false).unwrap_err().to_string().contains("*.json: No such file"));
        assert!(list(&[none], true).unwrap().is_empty());
    }

    #[test]
    fn a_linked_file_is_listed_once() {
        let folder = folder(&["2026.log", "old/a.log"]);
        symlink("2026.log", folder.path().join("0-current.log")).unwrap();
        symlink("old/a.log", folder.path().join("a.log")).unwrap();
        assert_eq!(names(folder.path(), &[""]), ["2026.log", "old/a.log"]);
        assert_eq!(names(folder.path(), &["*.log"]), ["2026.log", "a.log"]);
    }

    #[test]
    fn partial_uploads_and_uncommitted_spark_files_are_skipped() {
        let folder =
            folder(&["up/a", "up/b._COPYING_", "up/c.tmp", "up/_kind=x/d", "spark/a", "spark/b", "delta/_delta_log/0"]);
        assert_eq!(names(folder.path(), &["up"]), ["up/_kind=x/d", "up/a", "up/c.tmp"]);
        assert_eq!(list(&[folder.path().join("up")], true).unwrap().len(), 2);
        fs::create_dir(folder.path().join("spark/_spark_metadata")).unwrap();
        fs::write(folder.path().join("spark/_spark_metadata/0"), "v1\n{\"path\":\"file:///x/b\"}").unwrap();
        assert_eq!(names(folder.path(), &["spark"]), ["spark/b"]);
        assert!(list(&[folder.path().join("delta")], false).unwrap_err().to_string().contains("table of Delta"));
    }

    #[test]
    fn linked_folders_are_listed_once() {
        let folder = folder(&["2026/a", "x"]);
        symlink(".", folder.path().join("self")).unwrap();
        symlink("2026", folder.path().join("latest")).unwrap();
        assert_eq!(names(folder.path(), &[""]), ["2026/a", "x"]);
        symlink("loop", folder.path().join("loop")).unwrap();
        assert!(list(&[folder.path().to_owned()], false).is_err());
    }
}
