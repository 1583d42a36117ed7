//! The programs of the manual, as `build.rs` has extracted them.

/// Returns the test's replacement of an address or a path. `MANUAL_PLACES` has lines of the form `original own`.
fn place(original: &str) -> &'static str {
    let places = std::env::var("MANUAL_PLACES").unwrap_or_default().leak();
    let own = places.lines().find_map(|line| line.strip_prefix(original)?.strip_prefix(' '));
    own.unwrap_or_else(|| panic!("the test has no replacement for {original}"))
}

include!(concat!(env!("OUT_DIR"), "/manual.rs"));
