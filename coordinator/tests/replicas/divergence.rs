//! Tests of diverged replicas: restored data directories, lost entries and differing states. Each case must be detected
//! and reported, and must stop the right replica.

use crate::support::Cluster;
use tidemill_coordinator::runtime::replicated_log::ReplicatedLog;
use tidemill_proto::pb::ReplaceMember;
use tidemill_proto::pb::membership_change::Change;

#[tokio::test(flavor = "multi_thread")]
async fn rolled_back_coordinator_stops_and_is_replaced() {
    let (mut cluster, _) = Cluster::start(3).await;
    cluster.submit().await;
    let returning = cluster.follower().await;
    cluster.assert_reached_by_all().await;
    cluster.stop(returning).await;
    let older = cluster.places[returning].copy();
    cluster.run(returning).await;
    for _ in 0..5 {
        cluster.submit().await;
    }
    cluster.assert_reached_by_all().await;
    cluster.stop(returning).await;
    cluster.places[returning].dir = older;
    cluster.run(returning).await;

    let name = cluster.places[returning].name.clone();
    let address = cluster.places[returning].raft_address();
    let command = format!("tidemill cluster replace {name} {address}");
    let said = cluster.alarms(returning).await;
    assert!(said.contains("but had acknowledged") && said.contains(&command), "{said}");
    let ready = cluster.http(returning, "/ready").await;
    assert!(ready.contains("503") && ready.contains(&command), "{ready}");
    cluster.submit().await;

    cluster.stop(returning).await;
    cluster.places[returning] = cluster.places[returning].with_other_dir();
    cluster.run(returning).await;
    let replace = ReplaceMember { member: name, raft_address: address };
    cluster.change(Change::Replace(replace)).await.expect("the empty folder takes its place");
    cluster.assert_equal_states().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn coordinator_stops_if_the_majority_lost_entries_that_it_applied() {
    let (mut cluster, _) = Cluster::start(3).await;
    cluster.submit().await;
    cluster.assert_reached_by_all().await;
    let knows = 0;
    let forgets = 1;
    let absent = 2;
    cluster.stop(forgets).await;
    let older = cluster.places[forgets].copy();
    cluster.run(forgets).await;
    cluster.leader().await;
    cluster.stop(absent).await;
    let lost = cluster.submit().await;
    cluster.assert_reached_by_all().await;
    cluster.stop_all().await;

    cluster.places[forgets].dir = older;
    cluster.run(forgets).await;
    cluster.run(absent).await;
    cluster.submit().await;
    assert!(!cluster.has_job(absent, lost), "no Raft can know of it");
    cluster.run(knows).await;
    let said = cluster.alarms(knows).await;
    assert!(said.contains("tidemill cluster replace"), "{said}");
    cluster.submit().await;
    assert!(cluster.has_job(knows, lost), "what it applied stays as it was");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_whose_state_is_not_that_of_the_majority_stops() {
    let (cluster, _) = Cluster::start(3).await;
    let job = cluster.submit().await;
    cluster.assert_reached_by_all().await;
    let differs = cluster.follower().await;
    let state = cluster.log(differs).state().clone();
    let index = state.read_with_index(|index, _| index);
    state.write(index, |state| state.jobs.remove(&job));
    // The checksum of an index is computed once.
    cluster.submit().await;
    let said = cluster.alarms(differs).await;
    assert!(said.contains("differs from the majority") && said.contains("tidemill cluster replace"), "{said}");
    cluster.submit().await;
}
