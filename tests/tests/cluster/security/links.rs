//! Callers that reach the cluster through one forwarded port, over a slow link, or with a wrong clock.

use std::os::fd::AsFd;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use tidemill::job_client::JobClient;
use tidemill_tests::skip::is_root_or_skip;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use super::site::{REMOTE, TestDeployment, first_line, succeeded};

#[path = "../../../../jepsen/shim/src/layout.rs"]
#[expect(dead_code, unreachable_pub, reason = "the file belongs to another crate")]
mod chaos;

/// Passes connections on to `target`. Towards it, each piece of 16 KiB takes `pace`.
async fn forward(listener: TcpListener, target: String, pace: Duration) -> Result<()> {
    let mut connections: JoinSet<Result<()>> = JoinSet::new();
    loop {
        let (mut near, mut far) = (listener.accept().await?.0, TcpStream::connect(&target).await?);
        connections.spawn(async move {
            let ((mut from_near, mut to_near), (mut from_far, mut to_far)) = (near.split(), far.split());
            let outwards = async {
                let (mut piece, mut ticks) =
                    (vec![0; 16 << 10], tokio::time::interval(pace.max(Duration::from_nanos(1))));
                while let length @ 1.. = from_near.read(&mut piece).await? {
                    to_far.write_all(&piece[..length]).await?;
                    if !pace.is_zero() {
                        ticks.tick().await;
                    }
                }
                Ok(())
            };
            tokio::select! {
                ended = outwards => ended,
                ended = tokio::io::copy(&mut from_far, &mut to_near) => Ok(ended.map(drop)?),
            }
        });
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn client_needs_to_reach_only_one_follower() -> Result<()> {
    if !is_root_or_skip() {
        return Ok(());
    }
    let mut site = TestDeployment::secured(3, 0, &[]).await?;
    let follower = site.address(if site.leader().await? == "c2" { "c3" } else { "c2" }, "client");
    // The callers get a network of their own, in which no advertised address leads anywhere.
    let mut holder = Command::new("unshare");
    holder.args(["--net", "sh", "-c", "ip link set lo up && echo up && exec sleep 100000"]);
    let (holder, _) = first_line(holder).await?;
    let network = std::fs::File::open(format!("/proc/{}/ns/net", holder.0.id()))?;
    let (bound, listener) = tokio::sync::oneshot::channel();
    let callers = std::thread::spawn(move || -> Result<TestDeployment> {
        move_into_link_name_space(network.as_fd(), Some(LinkNameSpaceType::Network))?;
        let listener = std::net::TcpListener::bind("127.0.0.1:0")?;
        let address = listener.local_addr()?.to_string();
        listener.set_nonblocking(true)?;
        bound.send(listener).ok().context("the test waits")?;
        let options = [REMOTE, "-Dsecurity.join-file=taskmanager", &format!("-Dcoordinator.addresses={address}")];
        tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(site.start("w1", &options))?;
        let run = |words| {
            succeeded(site.command("far", words).env("TIDEMILL_COORDINATORS", &address).stdin(Stdio::null()).output()?)
                .context(words)
        };
        run("login keys/admin.token")?;
        let members = site.run("far", "cluster members")?;
        assert_eq!(
            members
                .lines()
                .filter(|line| line.contains(':') && line.ends_with(tidemill_proto::version::RELEASE))
                .count(),
            3,
            "{members}"
        );
        assert_eq!(run("run JOB -- collect 3")?, "[0, 1, 4]\n");
        assert!(site.text("w1.log").contains("is_forwarded=true"), "{}", site.text("w1.log"));
        assert!(run("user list")?.contains("admin") && run("cluster status")?.contains("led by"));
        let members: serde_json::Value = serde_json::from_str(&run("cluster members --json")?)?;
        assert!(
            members["members"].as_array().context("a list")?.iter().all(|member| member["lag"].is_u64()),
            "{members}"
        );
        // The follower has to outlive the forwarding, which fails if it is refused.
        Ok(site)
    });
    let listener = TcpListener::from_std(listener.await?)?;
    tokio::select! {
        failed = forward(listener, follower, Duration::ZERO) => failed,
        ended = tokio::task::spawn_blocking(|| callers.join()) => ended?.ok().context("the callers have panicked")?.map(drop),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upload_survives_a_slow_link() -> Result<()> {
    let site = TestDeployment::secured(1, 0, &[]).await?;
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let client = JobClient::new(vec![listener.local_addr()?.to_string()]).with_token(&site.token("admin")?);
    tokio::select! {
        failed = forward(listener, site.address("c1", "client"), Duration::from_millis(64)) => failed,
        stored = client.put_blob(vec![7; 2 << 20].into()) => Ok(stored.map(drop)?),
    }
}

#[tokio::test]
async fn a_dead_leader_is_noticed_by_its_closed_port() -> Result<()> {
    let mut site = TestDeployment::secured(3, 0, &[]).await?;
    let leader = site.leader().await?;
    site.kill(&leader);
    site.run("admin", "user add ann --role viewer")?;
    assert!(
        site.running
            .keys()
            .any(|name| site.text(&format!("{name}.log")).contains("the leader's port refuses connections"))
    );
    Ok(())
}

#[tokio::test]
async fn a_clock_that_is_days_off_raises_an_alarm() -> Result<()> {
    let mut site = TestDeployment::secured(3, 0, &[]).await?;
    let library = std::path::Path::new(crate::JOB).with_file_name("libtidemill_chaos.so");
    let (variable, coordinator) = (chaos::VARIABLE, site.programs.coordinator.display());
    site.write("skewed", format!("#!/bin/sh\n{variable}=clock LD_PRELOAD={library:?} exec '{coordinator}' \"$@\"\n"))?;
    std::fs::set_permissions(site.path("skewed"), std::os::unix::fs::PermissionsExt::from_mode(0o755))?;
    site.programs.coordinator = site.path("skewed");
    for (days, side) in [(2_i64, "ahead of"), (-2, "behind")] {
        site.kill("c3");
        let mut control = vec![0; chaos::BYTES];
        control[chaos::ControlFileField::ClockShift.offset()..][..8]
            .copy_from_slice(&(days * 86_400_000_000_000).to_ne_bytes());
        site.write("clock", control)?;
        site.start("c3", &[REMOTE]).await?;
        site.until_logged("c3", &format!("the clock of c3 is over a day {side}")).await?;
    }
    Ok(())
}

#[tokio::test]
async fn unjoined_coordinator_does_not_end_the_leader_search() -> Result<()> {
    let mut site = TestDeployment::secured(1, 1, &[]).await?;
    site.start("c2", &[REMOTE, "-Dsecurity.join-file=keys"]).await?;
    site.add_user("ann", "submitter")?;
    let (empty, leader) = (site.address("c2", "client"), site.address("c1", "client"));
    let client = JobClient::new(vec![empty.clone()]).with_token(&site.token("ann")?);
    assert_eq!(client.list_jobs().await, Err(tidemill::job_client::Error::NotInitialized));
    let (_proxy, line) = first_line(site.command("ann", &format!("proxy --coordinators {empty},{leader}"))).await?;
    let proxy = line.split(['=', ' ']).find(|word| word.starts_with("127.")).context("the proxy's address")?;
    assert_eq!(JobClient::new(vec![proxy.to_owned()]).list_jobs().await, Ok(Vec::new()));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn joining_coordinators_error_says_that_it_is_still_joining() -> Result<()> {
    let mut site = TestDeployment::secured(1, 0, &[]).await?;
    // The leader cannot reach this address, so the coordinator gets the keys but is never adopted.
    let advertised = format!("-Dcoordinator.host={}", site.host("unused"));
    site.start("c2", &[REMOTE, "-Dsecurity.join-file=coordinator", &advertised]).await?;
    site.until_logged("c2", "join the cluster").await?;
    let client = JobClient::new(vec![site.address("c2", "client")]).with_token(&site.token("admin")?);
    let error = client.with_timeout(Duration::from_secs(3)).list_jobs().await.expect_err("no leader");
    assert!(error.to_string().contains("still joining"), "{error}");
    Ok(())
}
