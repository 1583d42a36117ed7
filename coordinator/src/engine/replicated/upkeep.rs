//! The cluster's format version, and what it knows about the owner of its jobs' folders and about shared mounts.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use tidemill_model::checkpoint::CheckpointSettings;
use tidemill_model::health::{NetworkMounts, WatchedFolders};
use tidemill_model::id::{BlobId, ClusterId, JobId};

use super::cluster_state::ClusterState;
use super::command::Response;
use super::job_state::JobState;

/// Jobs by whose folders servers recognize one checkpoint folder.
const WATCHED_JOBS: usize = 3;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum UpkeepCommand {
    /// Records that every member reads this format version. No coordinator of an earlier release may join afterwards.
    RaiseFormat(u8),
    /// Unregisters a program, unless an active job needs it.
    DeleteProgram(BlobId),
    RecordMounts(NetworkMounts),
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct UpkeepState {
    /// The format version that every member reads; 0 until one is recorded. Invariant: with 0, all else is empty.
    pub format: u8,
    /// Jobs that an earlier release may have started without an owner file, until their next checkpoint.
    pub unmarked: BTreeSet<JobId>,
    /// The lost clusters whose folders this restored cluster takes over.
    pub predecessors: BTreeSet<ClusterId>,
    /// What any task manager has had mounted.
    pub network_mounts: NetworkMounts,
}

impl ClusterState {
    pub(super) fn apply_upkeep(&mut self, command: &UpkeepCommand) -> Response {
        match command {
            UpkeepCommand::RaiseFormat(version) => {
                self.raise_format(*version);
                Response::Done
            }
            UpkeepCommand::DeleteProgram(program) => self.delete_program(*program),
            UpkeepCommand::RecordMounts(mounts) => {
                self.upkeep.network_mounts.add(mounts.clone());
                Response::Done
            }
        }
    }

    pub fn raise_format(&mut self, version: u8) {
        if self.upkeep.format == 0 {
            self.upkeep.unmarked = self.unfinished().map(|job| job.spec.id).collect();
        }
        self.upkeep.format = self.upkeep.format.max(version);
    }

    /// Tells whether a job's folder has certainly been given an owner file.
    pub fn is_marked(&self, job: JobId) -> bool {
        self.upkeep.format > 0 && !self.upkeep.unmarked.contains(&job)
    }

    /// Lists the active jobs whose folders servers can check, the oldest first.
    pub fn watched_jobs(&self) -> impl Iterator<Item = (&JobState, &CheckpointSettings)> {
        let marked = self.jobs.values().filter(|job| !job.status.is_terminal() && self.is_marked(job.spec.id));
        marked.filter_map(|job| Some((job, job.spec.settings.checkpointing.as_ref()?)))
    }

    /// Lists the folders of those jobs. The oldest jobs come first, so a backup knows where the probes are written.
    pub fn watched_folders(&self) -> WatchedFolders {
        let mut folders = WatchedFolders::new();
        for (job, settings) in self.watched_jobs() {
            let jobs = folders.entry(settings.directory.clone()).or_default();
            jobs.push(job.spec.id);
            jobs.truncate(WATCHED_JOBS);
        }
        folders
    }
}
