//! Backups, and new clusters from a backup or a survivor.

pub(crate) mod backup;
pub(crate) mod live_cluster;
pub(crate) mod newest_checkpoints;
pub(crate) mod plan;
pub(crate) mod rehearsal;
pub(crate) mod scheduled_backups;
