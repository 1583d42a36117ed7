//! Tests a cluster whose answers take longer than the shortest election timeout.

use std::time::Duration;

use tidemill_coordinator::runtime::spawn::spawn;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};

use crate::support::Cluster;

/// The host on which the slow links listen.
const LINKS: &str = "127.0.0.2";

/// Forwards a port of [`LINKS`] to loopback, and delays each answer.
async fn link(port: u16, delay: watch::Receiver<Duration>) {
    let listener = TcpListener::bind((LINKS, port)).await.expect("the port is reserved");
    spawn("link", async move {
        while let Ok((near, _)) = listener.accept().await {
            let Ok(far) = TcpStream::connect(("127.0.0.1", port)).await else { continue };
            near.set_nodelay(true).and(far.set_nodelay(true)).expect("both are open");
            let ((mut requests, to_caller), (answers, mut to_server)) = (near.into_split(), far.into_split());
            spawn("requests", async move { drop(tokio::io::copy(&mut requests, &mut to_server).await) });
            spawn("answers", carry_late(answers, to_caller, delay.clone()));
        }
    });
}

async fn carry_late(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, delay: watch::Receiver<Duration>) {
    let (queue, mut queued) = mpsc::channel::<(Instant, Vec<u8>)>(1024);
    spawn("deliver", async move {
        while let Some((due, bytes)) = queued.recv().await {
            sleep_until(due).await;
            if to.write_all(&bytes).await.is_err() {
                return;
            }
        }
    });
    let mut buffer = vec![0; 1 << 16];
    while let Ok(length @ 1..) = from.read(&mut buffer).await {
        let due = Instant::now() + *delay.borrow();
        if queue.send((due, buffer[..length].to_vec())).await.is_err() {
            return;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_commits_despite_high_network_latency() {
    let mut cluster = Cluster::of(3);
    // The election timeouts are 600 and 1,200 ms.
    cluster.slowdown = 2;
    let delay = watch::Sender::new(Duration::ZERO);
    for place in &mut cluster.places {
        place.host = LINKS;
        link(place.port(0), delay.subscribe()).await;
        link(place.port(1), delay.subscribe()).await;
    }
    cluster.run_all().await;
    cluster.init(0).await.expect("they all answer");
    cluster.submit().await;

    delay.send_replace(Duration::from_millis(620));
    for _ in 0..2 {
        // Only heartbeats can renew the lease during a pause that outlasts it.
        sleep_until(Instant::now() + Duration::from_secs(3)).await;
        cluster.submit().await;
    }
}
