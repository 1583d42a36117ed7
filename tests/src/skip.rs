//! Reports checks that this machine cannot run. The gate fails unless `tests/allowed-skips.txt` lists the reason.

use std::io::Write;

/// Reports a skipped check. Unlike `println!`, the test harness does not hide this line.
pub fn skip(reason: &str) {
    let test = std::thread::current().name().unwrap_or("a test").to_owned();
    drop(std::io::stderr().write_all(format!("SKIPPED: {test}: {reason}\n").as_bytes()));
}

/// Returns whether this process runs as root, and reports a skipped check if not.
pub fn is_root_or_skip() -> bool {
    let is_root = rustix::process::geteuid().is_root();
    if !is_root {
        skip("not root");
    }
    is_root
}
