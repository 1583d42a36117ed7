//! The versions of the stored format on which the meaning of a logged command depends.

/// The format version that adds quotas and priorities. Until the cluster has recorded it, all jobs are equal.
pub const SHARING_FORMAT: u8 = 8;

/// The format version that adds numbered fields, packed checkpoints and offers of jobs.
pub const FACTS_FORMAT: u8 = 10;

/// The format version that adds declared names, labels, the keys of each user, and restarts after a panic.
pub const NAMES_FORMAT: u8 = 11;

/// The format version that the previous release writes. A leader records it before any other command.
pub const BASE_FORMAT: u8 = 11;
