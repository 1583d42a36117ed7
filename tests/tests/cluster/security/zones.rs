//! A job outlives its zone and the leader, over TLS and without the timers that would give up on them.

use anyhow::{Context, Result};
use rustix::process::{Pid, Signal, kill_process};
use tidemill::job_client::{JobDetails, JobZones};
use tidemill_model::id::JobId;
use tidemill_test_servers::poll;

use super::site::{REMOTE, TestDeployment};

const ONLY_PINGS: [&str; 5] = [
    "-Dheartbeat.timeout=1 h",
    "-Dheartbeat.grace=30 min",
    "-Dcoordinator.reconcile-timeout=1 h",
    "-Dtaskmanager.orphan-timeout=2 h",
    "-Dheartbeat.suspicion-timeout=4 s",
];

/// The zones `a` and `b`, each with its task managers.
const ZONES: [(&str, [&str; 2]); 2] = [("a", ["w1", "w2"]), ("b", ["w3", "w4"])];

struct MirroredJob {
    site: TestDeployment,
    job: JobId,
    zones: JobZones,
}

impl MirroredJob {
    async fn start() -> Result<Self> {
        let mut site = TestDeployment::secured(3, 0, &ONLY_PINGS).await?;
        for (zone, names) in ZONES {
            let zone = format!("-Dtaskmanager.zone={zone}");
            for name in names {
                site.start(name, &[&[REMOTE, "-Dsecurity.join-file=taskmanager", &zone], &ONLY_PINGS[..]].concat())
                    .await?;
            }
        }
        site.until_complete().await?;
        let job = site.start_orders("admin", "JOB", "-Dstate.mirror=true ").await?;
        let client = site.client();
        // The followers meanwhile ping each task manager once.
        let is_settled = |details: &JobDetails| details.checkpoints_completed >= 8;
        let protected =
            || async { client.get_job(job).await.ok().filter(is_settled)?.zones.filter(|it| it.is_protected) };
        let zones = poll("the job is protected", protected).await?;
        assert!(zones.running.len() == 1 && zones.copies.len() == 1 && zones.running != zones.copies, "{zones:?}");
        Ok(Self { site, job, zones })
    }

    /// Signals the leader and the task managers of the job's first zone.
    fn signal(&self, leader: &str, signal: Signal) -> Result<()> {
        let (_, workers) =
            ZONES.into_iter().find(|(zone, _)| *zone == self.zones.running[0]).context("a known zone")?;
        for name in [leader].into_iter().chain(workers) {
            kill_process(Pid::from_child(&self.site.running[name].0), signal)?;
        }
        Ok(())
    }

    /// Returns the executors of the zone that has the job's copies, in the order of their ids.
    fn mirror_processes(&self) -> Result<Vec<i32>> {
        let (_, workers) = ZONES.into_iter().find(|(zone, _)| *zone == self.zones.copies[0]).context("a known zone")?;
        let parents = workers.map(|name| Pid::from_child(&self.site.running[name].0).as_raw_nonzero().get());
        let processes = procfs::process::all_processes()?.flatten().filter_map(|process| process.stat().ok());
        let mut ids: Vec<i32> =
            processes.filter(|it| parents.contains(&it.ppid) && it.state != 'Z').map(|it| it.pid).collect();
        ids.sort_unstable();
        Ok(ids)
    }

    async fn until_protected(&self) -> Result<JobZones> {
        let client = self.site.client();
        poll("the job is protected", || async {
            client.get_job(self.job).await.ok()?.zones.filter(|it| it.is_protected)
        })
        .await
    }

    async fn until_moved(&self) -> Result<JobDetails> {
        let client = self.site.client();
        let has_moved = |details: &JobDetails| details.zones.as_ref().is_some_and(|it| it.running == self.zones.copies);
        poll("the job runs beside its copies", || async { client.get_job(self.job).await.ok().filter(has_moved) })
            .await?;
        self.site.until_checkpoint(self.job).await
    }
}

#[tokio::test]
async fn job_outlives_its_killed_zone_and_the_leader() -> Result<()> {
    let mirrored = MirroredJob::start().await?;
    let site = &mirrored.site;
    let home = &mirrored.zones.running[0];
    let loss = format!("If zone {home} is lost: job \"orders\" would move to mirrors");
    let is_told = || async { site.run("admin", "cluster status").ok().filter(|status| status.contains(&loss)) };
    poll("the status tells the effect of the loss", is_told).await?;
    site.refused("admin", &format!("cluster may-stop {}", home.to_uppercase()), &loss)?;

    mirrored.signal(&site.leader().await?, Signal::KILL)?;
    assert_eq!(mirrored.until_moved().await?.restarts, 1);
    site.finish_orders(mirrored.job).await.map(drop)
}

#[tokio::test]
async fn job_leaves_a_frozen_zone_whose_tasks_still_run() -> Result<()> {
    let mirrored = MirroredJob::start().await?;
    let leader = mirrored.site.leader().await?;
    mirrored.signal(&leader, Signal::STOP)?;
    let moved = mirrored.until_moved().await?;
    mirrored.signal(&leader, Signal::CONT)?;
    assert_eq!(mirrored.until_protected().await?.copies, mirrored.zones.running);
    assert_eq!(mirrored.site.finish_orders(mirrored.job).await?.restarts, moved.restarts);
    Ok(())
}

#[tokio::test]
async fn mirrors_outlast_the_leader_and_their_loss_restarts_no_task() -> Result<()> {
    let mirrored = MirroredJob::start().await?;
    let site = &mirrored.site;
    let mirrors = mirrored.mirror_processes()?;
    assert!(!mirrors.is_empty());

    kill_process(Pid::from_child(&site.running[site.leader().await?.as_str()].0), Signal::KILL)?;
    site.until_checkpoint(mirrored.job).await?;
    mirrored.until_protected().await?;
    assert_eq!(mirrored.mirror_processes()?, mirrors);

    for mirror in &mirrors {
        kill_process(Pid::from_raw(*mirror).context("a process id")?, Signal::KILL)?;
    }
    let are_new = |now: &Vec<i32>| !now.is_empty() && now.iter().all(|id| !mirrors.contains(id));
    poll("the mirrors are replaced", || async { mirrored.mirror_processes().ok().filter(are_new) }).await?;
    mirrored.until_protected().await?;
    assert_eq!(site.finish_orders(mirrored.job).await?.restarts, 0);
    Ok(())
}
