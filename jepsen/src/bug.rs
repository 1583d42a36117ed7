//! Known bugs that the harness can inject, through a `mutants` build or the preloaded library.

use std::fmt;
use std::str::FromStr;

use tidemill_model::mutant::Mutant;

use crate::caps;
use crate::cluster::Cluster;
use crate::host::Role;
use crate::shim::{ControlFileField, ShimControlFile};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InjectedBug {
    /// Requires servers built with the feature `mutants`.
    Server(Mutant),
    /// Injected by the preloaded library.
    Disk(InjectedFsyncBug),
}

/// A coordinator bug that only power loss exposes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InjectedFsyncBug {
    /// Appends to the Raft log are acknowledged without having been synced.
    UnsyncedLog,
    /// The identity file is renamed into place before its content is synced.
    UnsyncedIdentity,
}

impl InjectedFsyncBug {
    const ALL: [Self; 2] = [Self::UnsyncedLog, Self::UnsyncedIdentity];

    fn name(self) -> &'static str {
        match self {
            Self::UnsyncedLog => "unsynced-log",
            Self::UnsyncedIdentity => "unsynced-identity",
        }
    }

    /// Returns the path substring that selects the files whose syncs are skipped.
    fn files(self) -> &'static str {
        match self {
            Self::UnsyncedLog => ".log",
            Self::UnsyncedIdentity => "IDENTITY",
        }
    }

    /// Returns whether the bug is active from boot rather than only in power-loss phases. A log that was never synced
    /// would leave nothing to recover from.
    fn is_there_from_the_start(self) -> bool {
        match self {
            Self::UnsyncedLog => false,
            Self::UnsyncedIdentity => true,
        }
    }

    /// Configures the bug before the servers start.
    pub fn before_boot(self, cluster: &Cluster) -> anyhow::Result<()> {
        self.on_each(cluster, |control| {
            control.only(self.files())?;
            control.set(ControlFileField::SkipSync, u64::from(self.is_there_from_the_start()))
        })
    }

    /// Enables the bug at the start of a power-loss phase.
    pub fn before_power_loss(self, cluster: &Cluster) -> anyhow::Result<()> {
        self.on_each(cluster, |control| control.set(ControlFileField::SkipSync, 1))
    }

    /// Disables the bug after a power-loss phase. Returns the number of syncs skipped so far.
    pub fn after_power_loss(self, cluster: &Cluster) -> anyhow::Result<u64> {
        let mut skipped = 0;
        self.on_each(cluster, |control| {
            skipped += control.get(ControlFileField::Skipped)?;
            control.set(ControlFileField::SkipSync, 0)
        })?;
        Ok(skipped)
    }

    fn on_each(
        self,
        cluster: &Cluster,
        mut what: impl FnMut(&ShimControlFile) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        cluster.hosts(Role::Coordinator).into_iter().try_for_each(|host| what(cluster.control(host)?))
    }
}

impl InjectedBug {
    /// Returns the missing capability, or `None` if this machine can inject the bug.
    pub fn missing(self) -> Option<String> {
        match self {
            Self::Server(_) => None,
            Self::Disk(_) => caps::lacks("disk").or_else(|| caps::lacks("shim")),
        }
    }
}

impl fmt::Display for InjectedBug {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Server(mutant) => mutant.fmt(f),
            Self::Disk(bug) => f.write_str(bug.name()),
        }
    }
}

impl FromStr for InjectedBug {
    type Err = <Mutant as FromStr>::Err;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match InjectedFsyncBug::ALL.into_iter().find(|bug| bug.name() == text) {
            Some(bug) => Ok(Self::Disk(bug)),
            None => text.parse().map(Self::Server),
        }
    }
}
