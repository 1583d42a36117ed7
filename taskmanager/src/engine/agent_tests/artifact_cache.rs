//! Tests of artifact cache eviction, with a budget of 100 bytes.

use super::*;
use crate::engine::CachedArtifact;

fn cached(artifact: BlobId, size_bytes: u64, used: u64) -> CachedArtifact {
    CachedArtifact { artifact, size_bytes, used: Timestamp(used) }
}

const OLD: BlobId = BlobId([1; 32]);
const OLDER: BlobId = BlobId([2; 32]);
const NEW: BlobId = BlobId([3; 32]);

#[test]
fn least_recently_used_artifacts_are_evicted() {
    let agent = AgentFixture::registered().agent;
    let sizes = |new| vec![cached(OLD, 40, 2), cached(NEW, new, 3), cached(OLDER, 30, 1)];
    assert_eq!(agent.surplus_artifacts(sizes(30)), [], "all of them fit");
    assert_eq!(agent.surplus_artifacts(sizes(31)), [OLDER]);
    assert_eq!(agent.surplus_artifacts(sizes(61)), [OLDER, OLD]);
    assert_eq!(agent.surplus_artifacts(sizes(101)), [OLDER, OLD, NEW], "it is larger than all that is kept");
}

#[test]
fn fetching_and_needed_artifacts_are_not_evicted() {
    let mut bench = AgentFixture::registered();
    let full = || vec![cached(ARTIFACT, 90, 1), cached(OLD, 20, 2)];
    assert_eq!(bench.agent.surplus_artifacts(full()), [ARTIFACT]);
    bench.deploy(0, &[0]);
    assert_eq!(bench.agent.surplus_artifacts(full()), [OLD], "it is being fetched");
    bench.bring_up(ONE);
    assert_eq!(bench.agent.surplus_artifacts(full()), [OLD], "its job may fail over");
    bench.release();
    assert_eq!(bench.agent.surplus_artifacts(full()), [ARTIFACT]);
}
