//! Tests of recovery from a survivor's data directory.

use std::fs;
use std::path::Path;

use crate::support::Cluster;
use tidemill_coordinator::runtime::server::{RecoveredCluster, RecoveryPlan};

async fn recover(dir: &Path) -> RecoveredCluster {
    let plan = RecoveryPlan::recover(dir, &Default::default()).await.expect("a survivor is here");
    let phrase = plan.phrase.clone();
    plan.carry_out(&phrase).await.expect("confirmed")
}

#[tokio::test(flavor = "multi_thread")]
async fn interrupted_recovery_can_be_repeated() {
    let (mut cluster, _) = Cluster::start(1).await;
    let job = cluster.submit().await;
    cluster.stop_all().await;
    let dir = cluster.places[0].dir.path().to_owned();
    let survivor = fs::read(dir.join("IDENTITY")).expect("readable");

    recover(&dir).await;
    // The identity is written last.
    fs::write(dir.join("IDENTITY"), &survivor).expect("writable");
    recover(&dir).await;
    // The new database is moved into place before the identity is written.
    fs::write(dir.join("IDENTITY"), &survivor).expect("writable");
    fs::rename(dir.join("raft"), dir.join("raft.new")).expect("writable");
    let begun = recover(&dir).await;

    assert!(begun.kept.is_some_and(|kept| kept.exists()), "the survivor's database is kept");
    cluster.run_all().await;
    assert_eq!(cluster.init(0).await.expect("it is made"), begun.cluster);
    let leader = cluster.leader().await;
    assert!(cluster.has_job(leader, job));
}

#[tokio::test]
async fn recovery_of_a_wrong_path_creates_no_file() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    for dir in [folder.path().to_owned(), folder.path().join("mistyped")] {
        let Err(error) = RecoveryPlan::recover(&dir, &Default::default()).await else { panic!("no survivor is here") };
        assert!(error.to_string().contains("not a member of a cluster"), "{error}");
        assert_eq!(fs::read_dir(folder.path()).expect("readable").count(), 0);
    }
}
