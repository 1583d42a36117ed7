//! Finds the process that owns a local connection, using `/proc`.

use std::collections::BTreeMap;
use std::fs;
use std::net::{Ipv4Addr, SocketAddr};

use crate::host::Host;
use crate::process::procfs;

/// Maximum number of reads of the socket table. A read can miss an entry while other sockets open and close.
const READS_MAX: usize = 5;

/// Returns the host of the process that holds the first of a connection's ends; `None` if neither it nor an ancestor is
/// known.
pub fn owner(ends: [SocketAddr; 2], known: &BTreeMap<u32, Host>) -> Option<Host> {
    let inode = (0..READS_MAX).find_map(|_| inode(&fs::read_to_string("/proc/net/tcp").ok()?, ends))?;
    let living = procfs::living();
    for id in living.keys() {
        let Some(host) = known_ancestor(*id, &living, known) else { continue };
        if has_socket(*id, inode) {
            return Some(host);
        }
    }
    None
}

fn known_ancestor(id: u32, living: &BTreeMap<u32, procfs::Stat>, known: &BTreeMap<u32, Host>) -> Option<Host> {
    let mut id = id;
    // The process tree is shallow: an executor's parent is its task manager.
    for _ in 0..4 {
        if let Some(host) = known.get(&id) {
            return Some(*host);
        }
        id = living.get(&id)?.parent;
    }
    None
}

fn has_socket(id: u32, inode: u64) -> bool {
    let Ok(entries) = fs::read_dir(format!("/proc/{id}/fd")) else { return false };
    let wanted = format!("socket:[{inode}]");
    entries.flatten().any(|entry| fs::read_link(entry.path()).is_ok_and(|link| link.to_string_lossy() == wanted))
}

/// Finds the inode of the IPv4 socket with these ends. Skips recently closed sockets, which have inode 0.
fn inode(table: &str, ends: [SocketAddr; 2]) -> Option<u64> {
    table.lines().find_map(|line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let &[_, local, remote, _, _, _, _, _, _, inode, ..] = &fields[..] else { return None };
        let fits = [address(local)?, address(remote)?] == ends;
        inode.parse().ok().filter(|inode| fits && *inode != 0)
    })
}

fn address(field: &str) -> Option<SocketAddr> {
    let (address, port) = field.split_once(':')?;
    // The address is a number in the machine's byte order.
    let address = u32::from_str_radix(address, 16).ok()?.to_ne_bytes();
    Some((Ipv4Addr::from(address), u16::from_str_radix(port, 16).ok()?).into())
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn socket_is_attributed_to_its_owning_process() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let stream = TcpStream::connect(listener.local_addr().expect("bound")).expect("it listens");
        let known = BTreeMap::from([(std::process::id(), Host::task_manager(2))]);
        let socket = [stream.local_addr(), stream.peer_addr()].map(|end| end.expect("connected"));
        assert_eq!(owner(socket, &known), Some(Host::task_manager(2)));
        assert_eq!(owner(socket, &BTreeMap::new()), None);
    }

    #[test]
    fn inode_lookup_skips_closed_sockets() {
        let address = u32::from_ne_bytes([127, 0, 0, 1]);
        let line = |state: &str, inode: u64| {
            format!(
                "0: {address:08X}:1F90 {address:08X}:0050 {state} 00000000:00000000 00:00000000 00000000 0 0 {inode} 1"
            )
        };
        let table = format!("sl local_address ...\n{}\n{}\n", line("06", 0), line("01", 77));
        let ends = [0x1F90, 0x50].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
        assert_eq!(inode(&table, ends), Some(77));
        assert_eq!(inode(&line("06", 0), ends), None);
    }
}
