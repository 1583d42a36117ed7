//! Decides which files of a watched folder are new. All file sources share these rules.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

/// How long a source remembers a file that is gone, which is the longest tolerated outage of a network share.
pub const MEMORY: Duration = Duration::from_secs(24 * 3600);

/// A file as one listing has found it.
pub trait WatchedFile {
    /// What a file retains when it is renamed.
    type Identity: Ord;

    /// Returns the path.
    fn path(&self) -> &Path;

    /// Returns `None` in a store without renames.
    fn identity(&self) -> Option<Self::Identity>;

    /// Tells whether two files appear to have the same content.
    fn has_content_of(&self, other: &Self) -> bool;
}

/// How a listed file relates to earlier listings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Novelty {
    /// The source has yet to read it.
    New,
    /// The source has read it, perhaps under another name.
    Known,
    /// The source has read an earlier content.
    Changed,
}

/// Judges each of the `found` files. `known` has the remembered files, and whether the last listing had them.
pub fn novelties<'a, F: WatchedFile + 'a>(known: impl IntoIterator<Item = (&'a F, bool)>, found: &[F]) -> Vec<Novelty> {
    let by_path: BTreeMap<_, _> = known.into_iter().map(|known| (known.0.path(), known)).collect();
    let by_identity: BTreeMap<_, _> =
        by_path.values().filter_map(|(file, _)| Some((file.identity()?, *file))).collect();
    let present: BTreeSet<_> = found.iter().filter_map(F::identity).collect();
    let judge = |file: &F| {
        let namesake = by_path.get(file.path()).filter(|(known, was_listed)| match known.identity() {
            // Unless the earlier file was rotated, this one has replaced it, or is its copy from a backup.
            Some(identity) => !present.contains(&identity) && (*was_listed || known.has_content_of(file)),
            None => *was_listed,
        });
        match file.identity().and_then(|own| by_identity.get(&own)).or(namesake.map(|(known, _)| known)) {
            Some(known) if known.has_content_of(file) => Novelty::Known,
            Some(_) => Novelty::Changed,
            None => Novelty::New,
        }
    };
    found.iter().map(judge).collect()
}

/// Describes a [`Novelty::Changed`] file for the error that fails the job.
#[must_use]
pub fn change_refusal(name: &str) -> String {
    let advice = "move it away; write files under a name that begins with a dot, and give each a new name";
    format!("{name} has changed since the job read it; {advice}")
}
