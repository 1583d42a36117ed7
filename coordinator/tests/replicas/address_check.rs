//! Tests of coordinators at unexpected addresses: a moved coordinator and a cloned machine.

use crate::support::Cluster;
use tidemill_proto::pb::membership_change::Change;
use tidemill_test_servers::eventually;

#[tokio::test(flavor = "multi_thread")]
async fn moved_coordinator_is_readded_at_its_new_address() {
    let (mut cluster, _) = Cluster::start(3).await;
    let moving = cluster.follower().await;
    cluster.stop(moving).await;
    let name = cluster.places[moving].name.clone();
    let old = cluster.places[moving].raft_address();
    let dir = cluster.places[moving].copy();
    cluster.places[moving] = cluster.places[moving].moved(dir);
    let new = cluster.places[moving].raft_address();
    cluster.run(moving).await;

    let said = cluster.alarms(moving).await;
    assert!(said.contains(&old) && said.contains(&format!("`tidemill cluster add {new}`")), "{said}");
    let ready = cluster.http(moving, "/ready").await;
    assert!(ready.contains("503") && ready.contains(&old) && ready.contains(&new), "{ready}");

    cluster.change(Change::Add(new.clone())).await.expect("it is a member and has moved");
    let members = cluster.members().await;
    assert_eq!(members.len(), 3);
    assert!(members[&name].voter && members[&name].raft_address == new, "{members:?}");
    eventually("no alarm", async || cluster.faults(moving).await?.is_empty().then_some(())).await;
    cluster.submit().await;
    cluster.assert_equal_states().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cloned_coordinator_neither_votes_nor_leads() {
    let (mut cluster, _) = Cluster::start(3).await;
    cluster.submit().await;
    let original = cluster.follower().await;
    cluster.assert_reached_by_all().await;
    cluster.stop(original).await;
    let copy = cluster.places[original].moved(cluster.places[original].copy());
    cluster.run(original).await;
    cluster.leader().await;
    let here = copy.raft_address();
    let there = cluster.places[original].raft_address();
    cluster.places.push(copy);
    let copy = cluster.places.len() - 1;
    cluster.run(copy).await;

    let said = cluster.alarms(copy).await;
    assert!(said.contains(&here) && said.contains(&there) && said.contains("copy"), "{said}");
    let refused = cluster.change(Change::Add(here.clone())).await.expect_err("the original runs");
    assert!(refused.message().contains("copy") && refused.message().contains(&there), "{refused}");

    let leader = cluster.leader().await;
    cluster.stop(leader).await;
    cluster.submit().await;
    assert_ne!(cluster.leader().await, copy);
    let stays = (0..3).find(|&index| index != leader).expect("two of three");
    assert!(cluster.faults(stays).await.expect("it answers").is_empty(), "the others go on");
}

#[tokio::test(flavor = "multi_thread")]
async fn single_coordinator_records_its_new_address() {
    let (mut cluster, _) = Cluster::start(1).await;
    cluster.stop(0).await;
    cluster.places[0] = cluster.places[0].moved(cluster.places[0].copy());
    cluster.run(0).await;
    let name = cluster.places[0].name.clone();
    let new = cluster.places[0].raft_address();
    eventually("the new address", async || (cluster.members().await[&name].raft_address == new).then_some(())).await;
    let second = cluster.run_another().await;
    let address = cluster.places[second].raft_address();
    cluster.change(Change::Add(address)).await.expect("it finds the first one");
    cluster.submit().await;
}
