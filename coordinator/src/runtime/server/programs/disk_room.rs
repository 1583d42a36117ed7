//! Judges the data directory's free disk space, which new artifacts need.
//!
//! Clients upload artifacts to the leader. A leader with little space therefore transfers leadership to a coordinator
//! with enough.

use std::path::Path;

/// Alarm threshold for free space. An artifact with debug information takes dozens of megabytes, and the log needs
/// space too.
const LOW_BYTES: u64 = 256 << 20;

/// Free space required of a successor. The margin prevents leadership from flapping.
pub(crate) const ENOUGH_BYTES: u64 = 2 * LOW_BYTES;

/// Returns `None` if the free space is unknown, or neither low nor enough.
pub(crate) fn has_room(free_bytes: Option<u64>) -> Option<bool> {
    free_bytes.filter(|free| !(LOW_BYTES..ENOUGH_BYTES).contains(free)).map(|free| free >= ENOUGH_BYTES)
}

/// Returns the alarm text, or `None` if there is enough space.
pub(crate) fn judge(name: &str, dir: &Path, free: u64) -> Option<String> {
    (free < LOW_BYTES).then(|| {
        format!(
            "{name} has {} MiB left on the disk of {}, and will soon be unable to store programs; free some space, or see `tidemill program list`",
            free >> 20,
            dir.display()
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn low_disk_space_alarm_names_the_folder() {
        let dir = Path::new("/var/lib/tidemill");
        assert_eq!(judge("c3", dir, LOW_BYTES), None);
        let reason = judge("c3", dir, 7 << 20).unwrap_or_default();
        assert!(reason.starts_with("c3 has 7 MiB left on the disk of /var/lib/tidemill"), "{reason}");
    }
}
