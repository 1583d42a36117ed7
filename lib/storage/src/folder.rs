//! Durable folder creation: a synced file survives power loss only if its folder's entry is synced too.

use std::fs::{self, File};
use std::io;
use std::path::Path;

/// Creates a folder and its missing ancestors, and syncs their directory entries.
pub fn create_folder(folder: &Path) -> io::Result<()> {
    let around = around_missing(folder);
    fs::create_dir_all(folder)?;
    around.into_iter().try_for_each(|folder| File::open(folder)?.sync_all())
}

/// Returns the folders that gain an entry when `folder` is created.
fn around_missing(folder: &Path) -> Vec<&Path> {
    let missing = folder.ancestors().take_while(|folder| !folder.as_os_str().is_empty() && !folder.exists());
    let around = missing.filter_map(Path::parent);
    around.map(|folder| if folder.as_os_str().is_empty() { Path::new(".") } else { folder }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_folder_that_gets_a_new_name_is_synced() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path();
        let folder = root.join("a/b");
        assert_eq!(around_missing(&folder), [root.join("a").as_path(), root]);
        create_folder(&folder).unwrap();
        assert!(folder.is_dir());
        assert!(around_missing(&folder).is_empty(), "it is there");
        assert_eq!(around_missing(Path::new("not-there")), [Path::new(".")]);
    }
}
