//! Eviction policy of the artifact cache.

use std::collections::BTreeSet;

use tidemill_model::id::BlobId;
use tidemill_model::time::Timestamp;

use super::agent::Agent;
use super::generation::ExecutorGeneration;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CachedArtifact {
    pub artifact: BlobId,
    pub size_bytes: u64,
    /// Time of the last request by a job.
    pub used: Timestamp,
}

impl Agent {
    /// Selects the least recently used artifacts for eviction until the rest fit the budget. Skips artifacts of hosted
    /// jobs and artifacts being fetched.
    pub fn surplus_artifacts(&self, mut cached: Vec<CachedArtifact>) -> Vec<BlobId> {
        let hosted = self.generations().filter_map(|generation: &ExecutorGeneration| generation.spec.artifact());
        let in_use: BTreeSet<BlobId> = hosted.chain(self.fetching.iter().copied()).collect();
        let mut size_bytes: u64 = cached.iter().map(|cached| cached.size_bytes).sum();
        cached.retain(|cached| !in_use.contains(&cached.artifact));
        cached.sort_by_key(|cached| (cached.used, cached.artifact));
        let surplus = cached.into_iter().take_while(|cached| {
            let too_much = size_bytes > self.settings.artifact_cache_bytes;
            size_bytes -= cached.size_bytes;
            too_much
        });
        surplus.map(|cached| cached.artifact).collect()
    }
}
