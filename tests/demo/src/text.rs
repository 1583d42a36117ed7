//! The demo's input: the machine's documentation, and generated text.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

/// The size of the generated text. The slowed job needs a minute for it.
const GENERATED_BYTES: u64 = 2 << 20;
/// Maximum total size of the real text.
const REAL_BYTES: u64 = 1 << 20;
/// Documentation folders on Debian.
const REAL_FOLDERS: [&str; 2] = ["/usr/share/common-licenses", "/usr/share/doc"];

pub(super) struct InputFolder {
    folder: PathBuf,
    pub(super) real_files: usize,
}

pub(super) fn write(folder: &Path, generator: &Path) -> Result<InputFolder> {
    fs::create_dir_all(folder).with_context(|| format!("make {}", folder.display()))?;
    let text = InputFolder { folder: folder.to_owned(), real_files: copy_real(folder)? };
    let status = Command::new(generator)
        .arg(GENERATED_BYTES.to_string())
        .arg(folder.join("generated.txt"))
        .status()
        .with_context(|| format!("run {}", generator.display()))?;
    ensure!(status.success(), "generating text failed: {status}");
    Ok(text)
}

/// Copies the UTF-8 files of the machine's documentation, in the order of the names, up to [`REAL_BYTES`].
fn copy_real(folder: &Path) -> Result<usize> {
    let mut files = Vec::new();
    REAL_FOLDERS.iter().for_each(|real| list(Path::new(real), &mut files));
    files.sort();
    let mut bytes = 0;
    let mut count = 0;
    for file in files {
        let Ok(mut text) = fs::read_to_string(&file) else { continue };
        // Without a final newline, `cat` would join this file's last word with the next file's first.
        if !text.is_empty() && !text.ends_with('\n') {
            text.push('\n');
        }
        let length = u64::try_from(text.len())?;
        if bytes + length > REAL_BYTES {
            break;
        }
        fs::write(folder.join(format!("real-{count:05}.txt")), text)?;
        bytes += length;
        count += 1;
    }
    ensure!(count > 0, "no text was found in {REAL_FOLDERS:?}");
    Ok(count)
}

/// Collects regular files recursively, except `.gz` files.
fn list(folder: &Path, files: &mut Vec<PathBuf>) {
    let Ok(entries) = fs::read_dir(folder) else { return };
    for path in entries.filter_map(|entry| Some(entry.ok()?.path())) {
        let Ok(metadata) = fs::symlink_metadata(&path) else { continue };
        if metadata.is_dir() {
            list(&path, files);
        } else if metadata.is_file() && path.extension().is_none_or(|extension| extension != "gz") {
            files.push(path);
        }
    }
}

impl InputFolder {
    pub(super) fn folder(&self) -> &Path {
        &self.folder
    }

    /// Returns the total input size.
    pub(super) fn bytes(&self) -> Result<u64> {
        fs::read_dir(&self.folder)?.map(|entry| Ok(entry?.metadata()?.len())).sum()
    }
}
