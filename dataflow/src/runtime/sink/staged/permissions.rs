//! The permissions that an output takes over from what it replaces.

use std::fs::{self, Metadata};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::Path;

/// All that may be set for a folder, and for a file: nothing there is a program.
const OF_FOLDERS: u32 = 0o7777;
const OF_FILES: u32 = 0o666;

const READ: u32 = 0o444;
const OWNER_WRITES: u32 = 0o200;
const OF_OWNER: u32 = 0o700;
const OF_GROUP: u32 = 0o070;

/// Who may do what with an output.
pub(super) struct Permissions {
    folder: u32,
    file: u32,
    owner: u32,
    group: u32,
}

impl Permissions {
    /// Those of what is at this path; none: nothing is.
    pub(super) fn of(path: &Path) -> Option<Self> {
        let there = fs::metadata(path).ok()?;
        // The parts of an output were made alike.
        let part = there.is_dir().then(|| fs::metadata(path.join("1")).ok()).flatten();
        Some(Self::new(&there, part.as_ref()))
    }

    fn new(there: &Metadata, part: Option<&Metadata>) -> Self {
        let mode = there.mode();
        // Who may read a file may enter the folder that takes its place, and the other way round.
        let enters = (mode & READ) >> 2;
        let (folder, file) = if there.is_dir() {
            let may_enter = (mode & 0o111) * 0o7;
            (mode & OF_FOLDERS, part.map_or(mode, Metadata::mode) & may_enter & OF_FILES)
        } else {
            ((mode & 0o777) | enters, mode & OF_FILES)
        };
        Self { folder, file: file | OWNER_WRITES, owner: there.uid(), group: there.gid() }
    }

    /// Has a folder have them; its owner can always work in it.
    pub(super) fn give_to_folder(&self, folder: &Path) {
        self.give(folder, self.folder | OF_OWNER);
    }

    /// Has a part have them.
    pub(super) fn give_to_part(&self, part: &Path) {
        self.give(part, self.file);
    }

    fn give(&self, path: &Path, mode: u32) {
        let is_of_group = fs::metadata(path).is_ok_and(|there| there.gid() == self.group);
        // What one group might do is not for another.
        let mode = if is_of_group || chown(path, None, Some(self.group)).is_ok() { mode } else { mode & !OF_GROUP };
        if let Err(error) = fs::set_permissions(path, fs::Permissions::from_mode(mode)) {
            // Where files have none of their own, such as on a disk of a camera.
            tracing::debug!(path = %path.display(), %error, "output keeps the permissions of a new one");
        }
        // Only the superuser can; else the output is the job's, as a new one would be.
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
    fn what_takes_a_place_can_be_read_by_those_who_could_read_there_before() {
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
