//! The cluster's servers: its formation, changes of members, drains, releases and the format in use.

pub(crate) mod address_check;
pub(crate) mod bootstrap;
pub(crate) mod changes;
pub(crate) mod draining;
pub(crate) mod format_version;
pub(crate) mod installations;
pub(crate) mod old_members;
pub(crate) mod processes;
