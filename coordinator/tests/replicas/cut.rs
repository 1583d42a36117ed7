//! Tests that replication resumes after a network partition that leaves half-open connections.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::support::Cluster;
use tidemill_coordinator::runtime::spawn::spawn;
use tidemill_test_servers::eventually;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

/// The host on which each [`PartitionProxy`] listens.
const GATES: &str = "127.0.0.2";

/// A TCP proxy for one address. A cut silently drops existing connections' traffic forever, like a firewall that lost
/// its state. New connections wait until the cut heals.
struct PartitionProxy {
    open: Arc<watch::Sender<bool>>,
    dead: Arc<AtomicUsize>,
}

impl PartitionProxy {
    async fn before(address: &str) -> Self {
        let port = address.rsplit(':').next().expect("a port").to_owned();
        let listener = TcpListener::bind(format!("{GATES}:{port}")).await.expect("the port is reserved");
        let gate = Self { open: Arc::new(watch::Sender::new(true)), dead: Arc::default() };
        let open = gate.open.clone();
        let dead = gate.dead.clone();
        spawn("gate", async move {
            while let Ok((near, _)) = listener.accept().await {
                spawn("carry", carry(near, format!("127.0.0.1:{port}"), open.subscribe(), dead.clone()));
            }
        });
        gate
    }

    fn cut(&self) {
        self.open.send_replace(false);
    }

    fn heal(&self) {
        self.open.send_replace(true);
    }
}

async fn carry(mut near: TcpStream, to: String, mut open: watch::Receiver<bool>, dead: Arc<AtomicUsize>) {
    if open.wait_for(|open| *open).await.is_err() {
        return;
    }
    let Ok(mut far) = TcpStream::connect(to).await else { return };
    tokio::select! {
        _ = copy_bidirectional(&mut near, &mut far) => {}
        () = async { drop(open.wait_for(|open| !*open).await) } => {
            dead.fetch_add(1, Ordering::Relaxed);
            // Neither stream is closed before the test ends.
            std::future::pending::<()>().await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn replica_catches_up_after_a_partition_with_dead_connections() {
    let mut cluster = Cluster::of(3);
    cluster.places.iter_mut().for_each(|place| place.host = GATES);
    let mut gates = Vec::new();
    for place in &cluster.places {
        gates.push((
            PartitionProxy::before(&place.raft_address()).await,
            PartitionProxy::before(&place.client_address()).await,
        ));
    }
    cluster.run_all().await;
    cluster.init(0).await.expect("they all answer");
    let before = cluster.submit().await;
    let follower = cluster.follower().await;
    eventually("the first job", async || cluster.has_job(follower, before).then_some(())).await;

    gates[follower].0.cut();
    let missed = cluster.submit().await;
    eventually("dead connections", async || (gates[follower].0.dead.load(Ordering::Relaxed) > 0).then_some(())).await;
    gates[follower].0.heal();
    eventually("what it has missed", async || cluster.has_job(follower, missed).then_some(())).await;
    cluster.assert_equal_states().await;
}
