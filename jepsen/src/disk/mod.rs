//! A host's disk: an ext4 file system in a sparse image file, with simulated power loss.
//!
//! The mount options expose missing syncs: during a run, only fsync commits the journal, and a rename triggers no
//! implicit flush. Data in the image counts as durable, so a sync does not also wait for the outer file system.
//!
//! Each disk is mounted on an empty, shared tmpfs, its base. A power cut's unmount therefore reaches all mount namespaces.

mod power;

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail, ensure};

use crate::clock;
use crate::topo::command::run;

/// Apparent size of the disk; unwritten blocks take no space.
const BYTES: u64 = 1 << 30;
const OPTIONS: &str = "loop,commit=600,noauto_da_alloc,barrier=0,noinit_itable";
/// Unsynced file written just before a power cut, which must lose it.
const CANARY: &str = "canary";
/// Too large to be stored inline in the inode.
const CANARY_BYTES: usize = 8192;
/// Time for which a file system may stay busy after its last process exits.
const BUSY_LIMIT: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(10);

/// Sysfs folder that lists the loop devices.
const LOOP_DEVICES: &str = "/sys/block";

/// A host's disk. Dropping it unmounts the file system but keeps the image.
#[derive(Debug)]
pub struct Disk {
    image: PathBuf,
    mount: PathBuf,
    state: MountState,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum MountState {
    Mounted,
    /// Mounted but without power; disk I/O fails.
    Dead,
    Unmounted,
}

impl Disk {
    /// Creates and formats `<folder>/tmj-<run>-<name>.img`, and mounts it at `<folder>/<name>`.
    pub fn make(run_id: &str, name: &str, folder: &Path) -> anyhow::Result<Self> {
        Self::sized(&format!("{}{name}", prefix(run_id)), name, folder, BYTES)
    }

    fn sized(label: &str, name: &str, folder: &Path, bytes: u64) -> anyhow::Result<Self> {
        let image = folder.join(format!("{label}.img"));
        let mount = folder.join(name);
        let file = fs::File::create(&image).with_context(|| format!("make {}", image.display()))?;
        file.set_len(bytes).with_context(|| format!("make {}", image.display()))?;
        drop(file);
        fs::create_dir_all(&mount).with_context(|| format!("make {}", mount.display()))?;
        run("mkfs.ext4", &["-q".as_ref(), "-F".as_ref(), image.as_os_str()], "")?;
        run("mount", &["--make-shared", "-t", "tmpfs", label, &mount.to_string_lossy()], "")?;
        let mut disk = Self { image, mount, state: MountState::Unmounted };
        disk.mount()?;
        Ok(disk)
    }

    pub fn path(&self) -> &Path {
        &self.mount
    }

    /// Blocks all writes until the result is dropped.
    pub fn freeze(&self) -> anyhow::Result<FrozenDisk> {
        // Otherwise the path would name another file system.
        ensure!(self.state == MountState::Mounted, "cannot freeze {}: the disk is not mounted", self.mount.display());
        run("fsfreeze", &["--freeze".as_ref(), self.mount.as_os_str()], "")?;
        Ok(FrozenDisk { mount: self.mount.clone() })
    }

    /// Cuts the power, which discards the unsynced writes of all processes.
    pub fn cut_power(&mut self) -> anyhow::Result<()> {
        // The canary is never synced; its loss proves that the cut discarded data.
        let canary = self.mount.join(CANARY);
        fs::write(&canary, [1; CANARY_BYTES]).with_context(|| format!("write {}", canary.display()))?;
        power::cut(&self.mount).with_context(|| format!("cut the power of {}", self.mount.display()))?;
        self.state = MountState::Dead;
        if works(&self.mount).is_ok() {
            bail!("cannot simulate power loss on {}: the disk is still writable", self.mount.display());
        }
        Ok(())
    }

    /// Unmounts the file system after its processes have exited.
    pub fn unmount(&mut self) -> anyhow::Result<()> {
        if self.state != MountState::Unmounted {
            patiently(|| unmount(&self.mount))?;
            self.state = MountState::Unmounted;
        }
        Ok(())
    }

    /// Restores power by mounting the file system, which replays its journal.
    pub fn mount(&mut self) -> anyhow::Result<()> {
        self.unmount()?;
        patiently(|| {
            let image = self.image.as_os_str();
            let mount = self.mount.as_os_str();
            run("mount", &["-t".as_ref(), "ext4".as_ref(), "-o".as_ref(), OPTIONS.as_ref(), image, mount], "")?;
            // While any process still references the dead file system, the kernel reuses it for the new mount.
            if let Err(error) = works(&self.mount) {
                unmount(&self.mount)?;
                return Err(error).with_context(|| format!("write to {} after mounting it", self.mount.display()));
            }
            Ok(())
        })?;
        self.state = MountState::Mounted;
        Ok(())
    }

    /// Verifies that the last power cut lost the canary, and describes the loss.
    pub fn loss(&self) -> anyhow::Result<String> {
        let canary = self.mount.join(CANARY);
        let found = match fs::read(&canary) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => "is gone".to_owned(),
            Err(error) => return Err(error).with_context(|| format!("read {}", canary.display())),
            // An fsync of another file may have persisted the canary's name, but not its content.
            Ok(bytes) if bytes.iter().any(|byte| *byte != 1) || bytes.len() < CANARY_BYTES => {
                format!("has {} of its bytes", bytes.iter().filter(|byte| **byte == 1).count())
            }
            Ok(_) => bail!("cannot simulate power loss on {}: unsynced data survived", self.mount.display()),
        };
        Ok(format!("what was written last and not synced {found}"))
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        if let Err(error) = self.unmount().and_then(|()| patiently(|| unmount(&self.mount))) {
            eprintln!("take a disk away: {error:#}; `tidemill-jepsen clean` tries again");
        }
    }
}

/// A frozen file system, which thaws when it is dropped. Even SIGKILL does not end a process that waits for it.
#[derive(Debug)]
pub struct FrozenDisk {
    mount: PathBuf,
}

impl Drop for FrozenDisk {
    fn drop(&mut self) {
        if let Err(error) = thaw(&self.mount) {
            eprintln!("thaw a disk: {error:#}; `tidemill-jepsen clean` tries again");
        }
    }
}

fn thaw(mount: &Path) -> anyhow::Result<()> {
    run("fsfreeze", &["--unfreeze".as_ref(), mount.as_os_str()], "").map(drop)
}

/// Probes a folder by creating a file. A read would not do, because cached data stays readable on a dead disk.
fn works(folder: &Path) -> io::Result<()> {
    let path = folder.join("works");
    fs::File::create(&path)?;
    fs::remove_file(&path)
}

/// Retries until success or [`BUSY_LIMIT`].
fn patiently(mut what: impl FnMut() -> anyhow::Result<()>) -> anyhow::Result<()> {
    let deadline = clock::now() + clock::nanos(BUSY_LIMIT);
    loop {
        match what() {
            Ok(()) => return Ok(()),
            Err(error) if clock::now() > deadline => return Err(error),
            Err(_) => clock::pause(POLL),
        }
    }
}

fn unmount(mount: &Path) -> anyhow::Result<()> {
    run("umount", &[mount], "").map(drop)
}

fn prefix(run_id: &str) -> String {
    format!("tmj-{run_id}-")
}

/// Lists the loop devices with the names of their backing files.
fn attached() -> Vec<(String, String)> {
    let Ok(entries) = fs::read_dir(LOOP_DEVICES) else { return Vec::new() };
    let device = |entry: fs::DirEntry| {
        let backing = fs::read_to_string(entry.path().join("loop/backing_file")).ok()?;
        let file = Path::new(backing.trim_end()).file_name()?.to_string_lossy().into_owned();
        Some((entry.file_name().to_string_lossy().into_owned(), file))
    };
    entries.flatten().filter_map(device).collect()
}

/// Lists the source and the path of each mount.
fn mounts() -> Vec<(String, PathBuf)> {
    let mounts = procfs::mounts().unwrap_or_default();
    mounts.into_iter().map(|mount| (mount.fs_spec, mount_path(&mount.fs_file))).collect()
}

fn mounted_disks(run_id: &str) -> Vec<PathBuf> {
    let own = attached().into_iter().filter(|(_, file)| file.starts_with(&prefix(run_id)));
    let devices: Vec<String> = own.map(|(device, _)| format!("/dev/{device}")).collect();
    mounts().into_iter().filter(|(source, _)| devices.contains(source)).map(|(_, path)| path).collect()
}

fn bases(run_id: &str) -> Vec<PathBuf> {
    mounts().into_iter().filter(|(source, _)| source.starts_with(&prefix(run_id))).map(|(_, path)| path).collect()
}

/// Lists the runs that have attached disks or bases.
pub fn runs() -> Vec<String> {
    let run = |name: String| Some(name.strip_prefix("tmj-")?.split_once('-')?.0.to_owned());
    let images = attached().into_iter().map(|(_, file)| file);
    images.chain(mounts().into_iter().map(|(source, _)| source)).filter_map(run).collect()
}

/// Describes a run's attached disks and bases.
pub fn left_of(run_id: &str) -> Vec<String> {
    let own = attached().into_iter().filter(|(_, file)| file.starts_with(&prefix(run_id)));
    let bases = bases(run_id).into_iter().map(|path| format!("mount {}", path.display()));
    own.map(|(device, file)| format!("disk {file} on {device}")).chain(bases).collect()
}

/// Thaws the disks of a dead run, so that its processes can end.
pub fn thaw_all(run_id: &str) {
    for mount in mounted_disks(run_id) {
        // Fails for a disk that is not frozen.
        drop(thaw(&mount));
    }
}

/// Detaches all disks of a run, including a dead run, and returns their number. Keeps the images.
pub fn remove_all(run_id: &str) -> anyhow::Result<usize> {
    let own = mounted_disks(run_id);
    for mount in own.iter().chain(&bases(run_id)) {
        patiently(|| unmount(mount))?;
    }
    // A loop device detaches automatically shortly after the unmount.
    patiently(|| match left_of(run_id).first() {
        None => Ok(()),
        Some(left) => bail!("cannot remove {left}: still present after unmounting"),
    })?;
    Ok(own.len())
}

/// Decodes the blanks of a mount point, which `procfs` leaves escaped.
pub(crate) fn mount_path(listed: &str) -> PathBuf {
    listed.replace(r"\040", " ").into()
}

/// Probes disk support by power-cycling a small disk.
pub fn trial() -> anyhow::Result<()> {
    let folder = std::env::temp_dir().join(format!("tmjt-{}", std::process::id()));
    fs::create_dir_all(&folder).with_context(|| format!("make {}", folder.display()))?;
    let tried = try_in(&folder);
    drop(fs::remove_dir_all(&folder));
    tried
}

fn try_in(folder: &Path) -> anyhow::Result<()> {
    let name = format!("tmjt-{}", std::process::id());
    let mut disk = Disk::sized(&name, "trial", folder, 16 << 20)?;
    disk.cut_power()?;
    disk.mount()?;
    disk.loss().map(drop)
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[test]
    fn power_cut_loses_only_unsynced_writes() {
        if let Some(missing) = crate::caps::lacks("disk") {
            writeln!(std::io::stderr(), "SKIPPED: {missing}").expect("standard error is open");
            return;
        }
        let folder = tempfile::tempdir().expect("a folder");
        let name = format!("tmjt-{}-unit", std::process::id());
        let mut disk = Disk::sized(&name, "unit", folder.path(), 16 << 20).expect("a disk");
        let mut synced = fs::File::create(disk.path().join("synced")).expect("writable");
        synced.write_all(b"here").and_then(|()| synced.sync_all()).expect("writable");
        fs::write(disk.path().join("written"), "gone").expect("writable");
        drop(synced);

        disk.cut_power().expect("possible");
        assert!(fs::write(disk.path().join("late"), "x").is_err(), "nothing works without power");
        disk.mount().expect("mountable");
        assert_eq!(fs::read(disk.path().join("synced")).expect("it is there"), b"here");
        assert!(!disk.path().join("written").exists());
        disk.loss().expect("the canary has died");
        fs::write(disk.path().join(CANARY), [1; CANARY_BYTES]).expect("writable");
        disk.loss().expect_err("a canary that lives shows that nothing was lost");

        drop(disk);
        assert!(attached().iter().all(|(_, file)| !file.starts_with(&name)), "the device is free again");
    }

    #[test]
    fn mount_point_with_spaces_is_parsed() {
        let table = r"tmj-1-a /a\040b\134c tmpfs rw 0 0";
        let mounts: Vec<procfs::MountEntry> = procfs::FromBufRead::from_buf_read(table.as_bytes()).expect("a table");
        assert_eq!(mount_path(&mounts[0].fs_file), Path::new(r"/a b\c"));
    }
}
