//! Finds the folders at which this machine should have a mount, but has its own disk.
//!
//! Only the kernel's table is read for a folder that is mounted, because its server may hang.

use std::ffi::OsString;
use std::fs;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};
use std::os::unix::ffi::OsStringExt;
use std::path::{Component, Path, PathBuf};

/// Passes a task manager's required mounts to its executors, in the form of the option.
pub const REQUIRED_MOUNTS_VARIABLE: &str = "TIDEMILL_REQUIRED_MOUNTS";

/// Passes to executors the folders at which task managers have had network file systems, with commas between them.
pub const EXPECTED_MOUNTS_VARIABLE: &str = "TIDEMILL_EXPECTED_MOUNTS";

/// Passes to executors the path of a file that other machines of the cluster share.
pub const LANDMARK_VARIABLE: &str = "TIDEMILL_LANDMARK";

/// Types of shared file systems. Others have the option `_netdev`.
const NETWORK_TYPES: [&str; 12] =
    ["nfs", "nfs4", "efs", "cifs", "smb3", "ceph", "glusterfs", "lustre", "gpfs", "beegfs", "9p", "virtiofs"];

/// Returns the points of this machine's network file systems, each with its server's IP address or an empty text.
pub fn network_mounts() -> Vec<(String, String)> {
    MountTable::read().network_mounts()
}

/// Asks the routing table, and sends nothing. Loopback does not count, because it may be a tunnel to the real server.
pub fn is_own_address(address: IpAddr) -> bool {
    let any: IpAddr = if address.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let source = UdpSocket::bind((any, 0)).and_then(|socket| socket.connect((address, 9)).and(socket.local_addr()));
    !address.is_loopback() && source.is_ok_and(|source| source.ip() == address)
}

/// Splits a list of folders at commas and semicolons.
pub fn listed_folders(list: &str) -> Vec<PathBuf> {
    list.split([',', ';']).map(str::trim).filter(|folder| !folder.is_empty()).map(PathBuf::from).collect()
}

/// Checks that no mount is missing above a path, which need not exist. Call it before creating the path.
///
/// # Errors
///
/// A required mount, or a network file system of `/etc/fstab` or of any task manager, is not mounted. The text includes
/// the remedy.
pub fn check_above(path: &Path) -> Result<(), String> {
    let lists = [
        ("taskmanager.required-mounts", listed_in(REQUIRED_MOUNTS_VARIABLE)),
        ("/etc/fstab", network_entries(&read_table("/etc/fstab"))),
    ];
    for (list, folders) in lists {
        if let Some(bare) = unmounted(folders).iter().find(|bare| resolved(path).starts_with(bare)) {
            return Err(format!("{} is not mounted; mount it, or remove it from {list}", bare.display()));
        }
    }
    check_expected(path, listed_in(EXPECTED_MOUNTS_VARIABLE))
}

fn listed_in(variable: &str) -> Vec<PathBuf> {
    listed_folders(&std::env::var(variable).unwrap_or_default())
}

/// A local mount at such a point does not count: a container gets one where its host lacks the shared file system.
fn check_expected(path: &Path, points: Vec<PathBuf>) -> Result<(), String> {
    if points.is_empty() {
        return Ok(());
    }
    let table = MountTable::read();
    for point in points.iter().filter(|point| table.is_on_own_disk(point)) {
        let place = resolved(path);
        if table.is_on_own_disk(&place) && place.starts_with(resolved(point)) {
            return Err(format!(
                "{0} is on this machine's own disk, although a task manager has had a network file system there; mount \
                 that, or if the files should stay on this machine, add {0} to its taskmanager.local-folders",
                point.display()
            ));
        }
    }
    Ok(())
}

/// Checks that a path does not lie on the disk that stands in for the landmark's missing mount.
///
/// That mount's point is unknown. So the path counts as below it if it has the landmark's top folder and local mount.
///
/// # Errors
///
/// This machine lacks the landmark, and the path lies beside it. The text includes the remedy.
pub fn check_beside_landmark(path: &Path) -> Result<(), String> {
    let Some(landmark) = std::env::var_os(LANDMARK_VARIABLE).map(PathBuf::from) else { return Ok(()) };
    let table = MountTable::read();
    let is_beside = |path: &Path| table.are_local_neighbours(path, &landmark);
    if !(is_beside(path) || is_beside(&resolved(path))) || landmark.try_exists().unwrap_or(true) {
        return Ok(());
    }
    Err(format!("this machine lacks {}, which others share; mount the shared file system", landmark.display()))
}

/// Returns those of the folders that are no mount points, with their links resolved. Without `/proc`, it returns none.
pub fn unmounted(folders: Vec<PathBuf>) -> Vec<PathBuf> {
    if folders.is_empty() {
        return folders;
    }
    let table = MountTable::read();
    let bare = folders.into_iter().filter(|folder| table.is_bare(folder));
    bare.map(|folder| resolved(&folder)).filter(|folder| table.is_bare(folder)).collect()
}

/// Returns the place that a path would have once its missing folders were created.
fn resolved(path: &Path) -> PathBuf {
    let mut place = PathBuf::new();
    for step in std::path::absolute(path).unwrap_or_else(|_| path.to_owned()).components() {
        if step == Component::ParentDir {
            place.pop();
        } else {
            place.push(step);
            place = place.canonicalize().unwrap_or(place);
        }
    }
    place
}

fn is_network_type(kind: &str) -> bool {
    NETWORK_TYPES.contains(&kind.trim_start_matches("fuse."))
}

fn read_table(file: &str) -> String {
    String::from_utf8_lossy(&fs::read(file).unwrap_or_default()).into_owned()
}

fn network_entries(fstab: &str) -> Vec<PathBuf> {
    let entry = |line: &str| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let [source, point, kind, rest @ ..] = &fields[..] else { return None };
        let needs_network = rest.first().is_some_and(|options| options.split(',').any(|option| option == "_netdev"));
        let is_shared = needs_network || is_network_type(kind);
        (is_shared && !source.starts_with('#')).then(|| unescaped(point))
    };
    fstab.lines().filter_map(entry).collect()
}

/// Both tables write white space and backslashes in octal, such as `\040`.
fn unescaped(field: &str) -> PathBuf {
    let mut pieces = field.split('\\');
    let mut bytes = pieces.next().unwrap_or_default().as_bytes().to_vec();
    for piece in pieces {
        let code = piece.get(..3).and_then(|digits| u8::from_str_radix(digits, 8).ok());
        bytes.push(code.unwrap_or(b'\\'));
        bytes.extend(piece.bytes().skip(if code.is_some() { 3 } else { 0 }));
    }
    OsString::from_vec(bytes).into()
}

#[derive(Default)]
struct Mount {
    device: String,
    /// The device's folder that appears at `point`.
    root: PathBuf,
    point: PathBuf,
    kind: String,
    /// The option `addr` of NFS and SMB; otherwise empty.
    server: String,
}

struct MountTable(Vec<Mount>);

impl MountTable {
    fn read() -> Self {
        Self::parse(&read_table("/proc/self/mountinfo"))
    }

    fn parse(mountinfo: &str) -> Self {
        let mount = |line: &str| {
            let fields: Vec<&str> = line.split(' ').collect();
            let [_, _, device, root, point, ..] = fields[..] else { return None };
            let kind = (*fields.iter().skip_while(|field| **field != "-").nth(1)?).to_owned();
            let server = fields.last()?.split(',').find_map(|option| option.strip_prefix("addr="));
            let server = server.unwrap_or_default().to_owned();
            Some(Mount { device: device.to_owned(), root: unescaped(root), point: unescaped(point), kind, server })
        };
        let mut mounts: Vec<Mount> = mountinfo.lines().filter_map(mount).collect();
        if !mounts.is_empty() {
            // In a chroot, the table omits the disk that holds the root folder. Elsewhere, its entry hides this one.
            mounts.insert(0, Mount { point: "/".into(), ..Mount::default() });
        }
        Self(mounts)
    }

    /// Tells whether a folder simply continues its parent. An entry in the table would prove nothing: systemd's
    /// `ReadWritePaths` mounts a bare folder onto itself.
    fn is_bare(&self, folder: &Path) -> bool {
        let Some((parent, name)) = folder.parent().zip(folder.file_name()) else { return false };
        self.origin(parent).is_some_and(|(device, path)| self.origin(folder) == Some((device, path.join(name))))
    }

    /// Returns the device that holds a path, and the path within that device.
    fn origin(&self, path: &Path) -> Option<(&str, PathBuf)> {
        let mount = self.holding(path)?;
        Some((&mount.device, mount.root.join(path.strip_prefix(&mount.point).ok()?)))
    }

    fn are_local_neighbours(&self, one: &Path, other: &Path) -> bool {
        let Some((first, second)) = self.holding(one).zip(self.holding(other)) else { return false };
        self.is_on_own_disk(one) && first.point == second.point && one.iter().take(2).eq(other.iter().take(2))
    }

    /// An autofs folder is mounted on first use, and a FUSE file system may keep its data anywhere.
    fn is_on_own_disk(&self, path: &Path) -> bool {
        let is_indirect = |kind: &str| kind == "autofs" || kind.split('.').next() == Some("fuse");
        self.holding(path).is_some_and(|mount| !is_network_type(&mount.kind) && !is_indirect(&mount.kind))
    }

    /// Leaves out the root, which would cover every path of the other machines.
    fn network_mounts(&self) -> Vec<(String, String)> {
        let shared = self.0.iter().filter(|mount| is_network_type(&mount.kind) && mount.point.parent().is_some());
        shared.filter_map(|mount| Some((mount.point.to_str()?.to_owned(), mount.server.clone()))).collect()
    }

    /// Of several mounts at one point, the last hides the others.
    fn holding(&self, path: &Path) -> Option<&Mount> {
        let above = self.0.iter().filter(|mount| path.starts_with(&mount.point));
        above.max_by_key(|mount| mount.point.components().count())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_network_entries_of_fstab_count() {
        let fstab = "#old:/ /mnt/old nfs defaults 0 0\n\
                     UUID=1 /home ext4 defaults 0 2\n\
                     \n\
                     files:/out\t/mnt/day\\040out/ nfs4 nofail 0 0\n\
                     files:/bricks /mnt/bricks fuse.glusterfs\n\
                     orders /mnt/orders fuse.s3fs allow_other,_netdev 0 0\n";
        assert_eq!(network_entries(fstab), ["/mnt/day out", "/mnt/bricks", "/mnt/orders"].map(PathBuf::from));
    }

    #[test]
    fn folder_that_is_mounted_onto_itself_is_bare() {
        let table = MountTable::parse(
            "20 1 8:1 / / rw - ext4 /dev/sda1 rw\n\
             21 20 8:1 /mnt/bare /mnt/bare rw - ext4 /dev/sda1 rw\n\
             22 20 8:1 /mnt/day\\040out /mnt/day\\040out rw - ext4 /dev/sda1 rw\n\
             23 22 0:50 / /mnt/day\\040out rw - nfs4 files:/out rw\n\
             24 20 8:1 /srv/export /mnt/export rw - ext4 /dev/sda1 rw\n",
        );
        let folders = ["/", "/mnt/bare", "/mnt/absent", "/mnt/day out/", "/mnt/export"];
        assert_eq!(folders.map(|folder| table.is_bare(Path::new(folder))), [false, true, true, false, false]);
    }

    #[test]
    fn missing_mount_is_found_in_a_chroot() {
        let table = MountTable::parse("23 20 0:50 / /mnt/out rw - nfs4 files:/out rw\n");
        assert!(table.is_bare(Path::new("/mnt/absent")));
        assert!(table.is_on_own_disk(Path::new("/mnt/absent")));
        assert!(!table.is_bare(Path::new("/mnt/out")));
        assert!(!MountTable::parse("").is_bare(Path::new("/mnt/absent")));
    }

    #[test]
    fn neighbours_share_a_top_folder_and_a_local_mount() {
        let table = MountTable::parse(
            "20 1 8:1 / / rw shared:1 - ext4 /dev/sda1 rw\n\
             21 20 0:50 / /mnt/nfs rw shared:2 - nfs4 files:/out rw\n",
        );
        let are_neighbours = |one: &str, other: &str| table.are_local_neighbours(Path::new(one), Path::new(other));
        assert!(are_neighbours("/mnt/shared/out", "/mnt/shared/state/_owner"));
        assert!(!are_neighbours("/tmp/out", "/mnt/shared/state/_owner"));
        assert!(!are_neighbours("/mnt/nfs/out", "/mnt/shared/state/_owner"));
        assert!(!are_neighbours("/mnt/nfs/out", "/mnt/nfs/state/_owner"));
    }

    #[test]
    fn network_mounts_and_autofs_are_not_the_own_disk() {
        let table = MountTable::parse(
            "20 1 8:1 / / rw - ext4 /dev/sda1 rw\n\
             21 20 0:50 / /mnt/efs rw - nfs4 127.0.0.1:/ rw,clientaddr=127.0.0.2,addr=127.0.0.1\n\
             22 20 0:51 / /home rw - autofs auto.home rw\n\
             24 20 0:53 / /mnt/bricks rw - fuse.glusterfs files:/ rw\n",
        );
        let expected = [("/mnt/efs", "127.0.0.1"), ("/mnt/bricks", "")];
        assert_eq!(table.network_mounts(), expected.map(|(point, server)| (point.to_owned(), server.to_owned())));
        assert!(!is_own_address(Ipv4Addr::LOCALHOST.into()));
        let folders = ["/mnt/other", "/mnt/efs/inner", "/home/ada"];
        assert_eq!(folders.map(|folder| table.is_on_own_disk(Path::new(folder))), [true, false, false]);
    }

    #[test]
    fn link_counts_as_its_target() {
        let folder = tempfile::tempdir().unwrap();
        let bare = folder.path().canonicalize().unwrap();
        std::os::unix::fs::symlink("/proc", bare.join("mounted")).unwrap();
        std::os::unix::fs::symlink(&bare, bare.join("bare")).unwrap();
        let list = format!("{0}/mounted, {0}/bare;", bare.display());
        assert_eq!(resolved(&bare.join("new/../mounted/absent")), Path::new("/proc/absent"));
        assert_eq!(unmounted(listed_folders(&list)), [bare]);
    }
}
