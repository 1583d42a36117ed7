//! Starts the background loops of a coordinator, once it is a member.

use std::sync::Arc;

use super::address_check::watch_address;
use super::cluster_time::watch_clock;
use super::comparison::compare_regularly;
use super::disk_room::watch_room;
use super::disk_stall::watch_stalls;
use super::membership::settle_regularly;
use super::node::Node;
use super::operations::carry_out_operations;
use super::silence::watch_silence;
use super::traces::export_traces;
use crate::runtime::spawn::spawn_vital;

pub(super) async fn start_upkeep(node: Arc<Node>) {
    let (mut replicas, mut stopped) = (node.replicas(), node.stopping());
    let replica = tokio::select! {
        biased;
        _ = stopped.wait_for(|stopping| *stopping) => None,
        replica = replicas.wait_for(Option::is_some) => replica.ok().and_then(|replica| replica.clone()),
    };
    let Some(replica) = replica else { return };
    let (name, channels, clock) = (&node.own().name, node.channels(), node.clock());
    spawn_vital("settle-membership", settle_regularly(replica.clone()));
    spawn_vital("watch-address", watch_address(node.own().clone(), replica.clone(), node.stopping()));
    spawn_vital("watch-silence", watch_silence(replica.clone(), clock, node.stopping()));
    spawn_vital("watch-clock", watch_clock(name.clone(), replica.clone(), channels.clone(), clock, node.stopping()));
    let place = (name.clone(), node.settings().dir.clone());
    spawn_vital("watch-room", watch_room(place, replica.clone(), channels.clone(), node.stopping()));
    spawn_vital("watch-stalls", watch_stalls(replica.clone(), node.stopping()));
    spawn_vital("compare", compare_regularly(replica.clone(), channels.clone(), node.stopping()));
    spawn_vital("traces", export_traces(name.clone(), replica.clone()));
    spawn_vital("operations", carry_out_operations(replica));
}
