//! The permissions that an output inherits from the file or folder it replaces.

use std::fs::{self, Metadata};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::Path;

/// Mode bits that folders may inherit. Files inherit fewer, because output is never executable.
const OF_FOLDERS: u32 = 0o7777;
const OF_FILES: u32 = 0o666;

const READ: u32 = 0o444;
const OWNER_WRITES: u32 = 0o200;
const OF_OWNER: u32 = 0o700;
const OF_GROUP: u32 = 0o070;

/// An output's modes and ownership.
pub(super) struct Permissions {
    folder: u32,
    file: u32,
    owner: u32,
    group: u32,
}

impl Permissions {
    /// Reads the permissions at `path`. Returns `None` if the path does not exist.
    pub(super) fn of(path: &Path) -> Option<Self> {
        let there = fs::metadata(path).ok()?;
        // All parts of an output have the same permissions.
        let part = there.is_dir().then(|| fs::metadata(path.join("1")).ok()).flatten();
        Some(Self::new(&there, part.as_ref()))
    }

    fn new(there: &Metadata, part: Option<&Metadata>) -> Self {
        let mode = there.mode();
        // A file's read permission maps to a folder's search permission, and vice versa.
        let enters = (mode & READ) >> 2;
        let (folder, file) = if there.is_dir() {
            let may_enter = (mode & 0o111) * 0o7;
            (mode & OF_FOLDERS, part.map_or(mode, Metadata::mode) & may_enter & OF_FILES)
        } else {
            ((mode & 0o777) | enters, mode & OF_FILES)
        };
        Self { folder, file: file | OWNER_WRITES, owner: there.uid(), group: there.gid() }
    }

    /// Applies the permissions to a folder. The owner always gets full access.
    pub(super) fn give_to_folder(&self, folder: &Path) {
        self.give(folder, self.folder | OF_OWNER);
    }

    pub(super) fn give_to_part(&self, part: &Path) {
        self.give(part, self.file);
    }

    fn give(&self, path: &Path, mode: u32) {
        let is_of_group = fs::metadata(path).is_ok_and(|there| there.gid() == self.group);
        // Never grant the old group's permissions to a different group.
        let mode = if is_of_group || chown(path, None, Some(self.group)).is_ok() { mode } else { mode & !OF_GROUP };
        if let Err(error) = fs::set_permissions(path, fs::Permissions::from_mode(mode)) {
            // Some file systems, such as FAT, have no per-file permissions.
            tracing::debug!(path = %path.display(), %error, "cannot copy the previous output's permissions");
        }
        // Only the superuser can change the owner. Otherwise the job's user owns the output, as with new output.
        let _ = chown(path, Some(self.owner), None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().mode() & 0o7777
    }

    #[test]
    fn replacement_keeps_the_previous_permissions() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("file");
        let output = folder.path().join("output");
        let new_folder = folder.path().join("new");
        let new_file = folder.path().join("new/1");
        fs::create_dir_all(&output).unwrap();
        fs::create_dir_all(&new_folder).unwrap();
        for path in [&file, &output.join("1"), &new_file] {
            fs::write(path, "").unwrap();
        }
        let check = |old: &Path, expected: (u32, u32)| {
            let old = Permissions::of(old).unwrap();
            old.give_to_folder(&new_folder);
            old.give_to_part(&new_file);
            assert_eq!((mode(&new_folder), mode(&new_file)), expected);
        };
        let set = |path: &Path, mode| fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
        for (of_file, expected) in [(0o600, (0o700, 0o600)), (0o644, (0o755, 0o644)), (0o440, (0o750, 0o640))] {
            set(&file, of_file);
            check(&file, expected);
        }
        for (of_folder, expected) in [(0o755, (0o755, 0o644)), (0o700, (0o700, 0o600)), (0o750, (0o750, 0o640))] {
            set(&output, of_folder);
            check(&output, expected);
        }
        assert!(Permissions::of(&folder.path().join("nothing")).is_none());
    }
}
