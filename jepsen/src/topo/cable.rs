//! A degraded link between two TAP devices, whose frames this process carries. It needs no `netem` in the kernel.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Read, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::Context;
use rustix::ioctl::{Opcode, Updater, ioctl, opcode};

use super::NetworkNamespaceChoice;
use super::shape::{LinkImpairment, TrafficShaper};
use crate::clock;

/// `TUNSETIFF`.
const ATTACH: Opcode = opcode::write::<i32>(b'T', 202);
/// `IFF_TAP | IFF_NO_PI`: Ethernet frames without a prefix.
const FRAMES: u16 = 0x1002;
/// Size of the kernel's `ifreq`, and of the name at its start.
const REQUEST_BYTES: usize = 40;
const NAME_BYTES: usize = 16;
/// Larger than any frame, because the devices have no offloads.
const FRAME_BYTES: usize = 2_048;
/// Wait of a thread that has no frame to read.
const REST: Duration = Duration::from_micros(500);

/// The devices and their threads. Dropping the cable removes both.
pub(super) struct UserspaceLink {
    removed: Arc<AtomicBool>,
    threads: Vec<JoinHandle<io::Result<()>>>,
}

impl UserspaceLink {
    /// Creates the two devices in a network namespace.
    pub(super) fn new(
        namespace: &NetworkNamespaceChoice,
        names: &[String; 2],
        shape: LinkImpairment,
        affected: &Arc<AtomicU64>,
    ) -> anyhow::Result<Self> {
        let open = |name: &String| -> anyhow::Result<Arc<File>> {
            let file = File::options().read(true).write(true).open("/dev/net/tun").context("open /dev/net/tun")?;
            rustix::io::ioctl_fionbio(&file, true).context("read /dev/net/tun without blocking")?;
            attach(&file, name).with_context(|| format!("create device {name}"))?;
            Ok(Arc::new(file))
        };
        let [one, other] = namespace.within(|| Ok([open(&names[0])?, open(&names[1])?]))?;
        let removed = Arc::<AtomicBool>::default();
        let direction = |(name, (from, to)): (&String, (Arc<File>, Arc<File>))| {
            let (shaper, removed) = (TrafficShaper::new(shape, name, affected), removed.clone());
            std::thread::spawn(move || carry(&from, &to, shaper, &removed))
        };
        let threads = names.iter().zip([(one.clone(), other.clone()), (other, one)]).map(direction).collect();
        Ok(Self { removed, threads })
    }
}

impl Drop for UserspaceLink {
    fn drop(&mut self) {
        self.removed.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            // A panic has already been printed.
            if let Ok(Err(error)) = thread.join() {
                eprintln!("carry frames: {error}");
            }
        }
    }
}

fn attach(file: &File, name: &str) -> io::Result<()> {
    let mut request = [0_u8; REQUEST_BYTES];
    (&mut request[..NAME_BYTES - 1]).write_all(name.as_bytes())?;
    request[NAME_BYTES..NAME_BYTES + 2].copy_from_slice(&FRAMES.to_ne_bytes());
    // SAFETY: the kernel reads and writes one `ifreq`, which fits `request`, and any bytes are valid in that array.
    #[expect(unsafe_code, reason = "the call has no safe form")]
    unsafe { ioctl(file, Updater::<ATTACH, [u8; REQUEST_BYTES]>::new(&mut request)) }.map_err(io::Error::from)
}

fn carry(mut from: &File, mut to: &File, mut shaper: TrafficShaper, removed: &AtomicBool) -> io::Result<()> {
    let mut under_way: VecDeque<(u64, Vec<u8>)> = VecDeque::new();
    let mut frame = [0; FRAME_BYTES];
    while !removed.load(Ordering::Relaxed) {
        let now = clock::now();
        let due = under_way.partition_point(|(arrival, _)| *arrival <= now);
        // A device that is not up yet refuses frames, which is loss like any other.
        under_way.drain(..due).for_each(|(_, frame)| drop(to.write(&frame)));
        match from.read(&mut frame) {
            Ok(length) => under_way.extend(shaper.arrival(now, length).map(|at| (at, frame[..length].to_vec()))),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => clock::pause(REST),
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ordinary_file_is_refused_as_a_network_device() {
        assert!(attach(&File::open("/dev/null").expect("it is there"), "tap").is_err());
    }
}
