//! Staging paths and symbolic link resolution for outputs.

use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};
use std::{fs, io};

use tidemill_model::id::{AttemptNumber, JobId};
use tidemill_model::key::KeyBytes;

use super::error::{Error, io_error};
use super::remove_all;
use crate::files::sink::owner::StagingLocation;

/// Longest output name that fits the 255-byte file name limit together with the staging prefix and suffix.
const NAME_BYTES_MAX: usize = 205;

/// Bytes of an overlong name kept before its hash, for readability.
const SHORT_NAME_BYTES: usize = 180;

/// The lock file's suffix, in place of an attempt number.
const OWNER: &str = "owner";

/// Limit on followed links, equal to the kernel's.
const LINKS_MAX: usize = 40;

/// Limit on a path's missing ancestors, which stops link cycles.
const FOLDERS_MAX: usize = 256;

pub(super) struct StagingPaths {
    pub(super) parent: PathBuf,
    name: String,
}

impl StagingPaths {
    /// Returns `None` if the path has no file name.
    pub(super) fn of(path: &Path) -> Option<Self> {
        let name = staged_name(path.file_name()?);
        let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
        Some(Self { parent: parent.unwrap_or(Path::new(".")).to_owned(), name })
    }

    pub(super) fn staging(&self, job: JobId, attempt: AttemptNumber) -> PathBuf {
        self.parent.join(format!("{}{attempt}", self.staging_prefix(job)))
    }

    fn staging_prefix(&self, job: JobId) -> String {
        format!(".{}.tidemill-{job}-", self.name)
    }

    /// Returns the folder in which a commit gathers the parts to publish.
    pub(super) fn assembly(&self, job: JobId) -> PathBuf {
        self.parent.join(format!("{}commit", self.staging_prefix(job)))
    }

    /// Lists all of a job's staging paths, including attempt folders and the assembly.
    pub(super) fn stagings(&self, job: JobId) -> Result<Vec<PathBuf>, Error> {
        let entries = match fs::read_dir(&self.parent) {
            Ok(entries) => entries,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            Err(error) => return Err(io_error("list", &self.parent)(error)),
        };
        let prefix = self.staging_prefix(job);
        let ours = |path: &PathBuf| {
            let name = path.file_name().and_then(|name| name.to_str());
            name.is_some_and(|name| name.starts_with(&prefix))
        };
        Ok(entries.flatten().map(|entry| entry.path()).filter(ours).collect())
    }
}

impl StagingLocation for StagingPaths {
    fn folder(&self) -> &Path {
        &self.parent
    }

    fn owner(&self, job: JobId) -> PathBuf {
        self.parent.join(format!("{}{OWNER}", self.staging_prefix(job)))
    }

    fn owners(&self) -> Vec<(PathBuf, JobId)> {
        let names = fs::read_dir(&self.parent).into_iter().flatten().flatten().map(|entry| entry.file_name());
        let job = |name: OsString| {
            let rest = name.to_str()?.strip_prefix('.')?.strip_prefix(&self.name)?.strip_prefix(".tidemill-")?;
            rest.strip_suffix(OWNER)?.strip_suffix('-')?.parse().ok()
        };
        names.filter_map(job).map(|job| (self.owner(job), job)).collect()
    }

    fn remove_hidden(&self, job: JobId) -> Result<(), Error> {
        remove_all(self.stagings(job)?)
    }
}

/// Returns `name` if it is short UTF-8. Otherwise returns a truncated name made unique by a hash.
fn staged_name(name: &OsStr) -> String {
    if let Some(name) = name.to_str().filter(|name| name.len() <= NAME_BYTES_MAX) {
        return name.to_owned();
    }
    let mut bytes = KeyBytes::default();
    bytes.write(name.as_encoded_bytes());
    let mut name = name.to_string_lossy().into_owned();
    while name.len() > SHORT_NAME_BYTES {
        name.pop();
    }
    format!("{name}-{:016x}", bytes.hash().0)
}

/// Follows links in the last component to a target that need not exist. Returns `path` itself for a link cycle.
pub(crate) fn written_through(path: &Path) -> PathBuf {
    let mut place = path.to_owned();
    for _ in 0..LINKS_MAX {
        match fs::read_link(&place) {
            // `join` replaces the whole path if the target is absolute.
            Ok(target) => place = place.parent().unwrap_or(Path::new("")).join(target).components().collect(),
            Err(_) => return place,
        }
    }
    path.to_owned()
}

/// Resolves all links in the existing part of a path.
pub(crate) fn resolve_links(path: &Path) -> PathBuf {
    resolve(&path.components().collect::<PathBuf>(), FOLDERS_MAX)
}

fn resolve(path: &Path, folders: usize) -> PathBuf {
    let place = std::path::absolute(written_through(path)).unwrap_or_else(|_| path.to_owned());
    if let Ok(place) = place.canonicalize() {
        return place;
    }
    match (place.parent(), place.file_name()) {
        (Some(parent), Some(name)) if folders > 0 => resolve(parent, folders - 1).join(name),
        _ => place,
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::ffi::OsStringExt;
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn staged_name_contains_the_target_name_if_it_fits() {
        let staged = |name: String| staged_name(OsStr::new(&name));
        assert_eq!(staged("é".repeat(102)), "é".repeat(102));
        let [one, other] = ["a", "b"].map(|end| staged("é".repeat(127) + end));
        assert!(one.starts_with(&"é".repeat(90)) && one.len() < NAME_BYTES_MAX, "{one}");
        assert_ne!(one, other);
        let [one, other] = [b'\xfe', b'\xff'].map(|byte| staged_name(&OsString::from_vec(vec![b'x', byte])));
        assert_ne!(one, other, "names that are no text look the same");
    }

    #[test]
    fn symlinked_output_paths_resolve_to_one_path() {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().canonicalize().unwrap().join(name);
        fs::create_dir(path("a")).unwrap();
        symlink("a", path("b")).unwrap();
        symlink("b/new", path("latest")).unwrap();
        symlink("self", path("self")).unwrap();
        assert_eq!(written_through(&path("latest")), path("b/new"));
        assert_eq!(written_through(&path("self")), path("self"));
        for name in ["latest", "b/new", "a/../b/./new"] {
            assert_eq!(resolve_links(&path(name)), path("a/new"), "{name}");
        }
        assert_eq!(resolve_links(&path("b/no/such")), path("a/no/such"));
        assert_eq!(resolve_links(&path("self")), path("self"));
        symlink("two/x", path("one")).unwrap();
        symlink("one/y", path("two")).unwrap();
        assert!(resolve_links(&path("one")).is_absolute(), "it comes to an end");
    }
}
