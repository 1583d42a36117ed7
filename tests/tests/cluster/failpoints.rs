//! Server failures at fail points: acknowledged operations survive, and retried operations take effect once.

use std::path::Path;

use anyhow::{Context, Result};
use tidemill::job_client::{AlarmCode, ClusterStatus, JobDetails};
use tidemill_cli::local_cluster::ProcessName;
use tidemill_model::id::ExecutionAttemptId;
use tidemill_test_servers::{http, poll};
use tidemill_tests::cluster::{GatedJobInput, ManuallyEndedJob, TestCluster, expected_sums, is_alive, sorted_lines};

use crate::JOB;

const NUMBERS: GatedJobInput = GatedJobInput { count: 200_000, rate: 40_000, parallelism: 2 };

const COORDINATORS: [ProcessName; 3] =
    [ProcessName::Coordinator(1), ProcessName::Coordinator(2), ProcessName::Coordinator(3)];

async fn submit(cluster: &TestCluster) -> Result<ManuallyEndedJob> {
    cluster.submit_held(Path::new(JOB), "sums", NUMBERS).await
}

async fn check_result(cluster: &TestCluster, job: ManuallyEndedJob) -> Result<()> {
    let output = job.output.clone();
    let ended = job.release().await?;
    assert_eq!(ended.code, Some(0), "{}", ended.stderr);
    assert_eq!(ended.stdout, format!("numbers={}\n", NUMBERS.count));
    assert_eq!(sorted_lines(&output)?, expected_sums(NUMBERS.count));
    assert_eq!(cluster.client().list_jobs().await?.len(), 1, "one job results");
    Ok(())
}

fn attempts(details: &JobDetails) -> Vec<(ExecutionAttemptId, Option<u32>)> {
    details.attempts.iter().map(|attempt| (attempt.report.attempt, attempt.process_id)).collect()
}

/// Restarts exited coordinators and waits until all three replicas have the same state at the same index.
async fn all_agree(cluster: &mut TestCluster) -> Result<()> {
    for name in COORDINATORS {
        cluster.processes.start_process(name).await?;
    }
    let client = cluster.client();
    poll("all replicas agree", || async {
        let answers: Vec<_> = client.cluster_status().await.into_iter().filter_map(|(_, status)| status.ok()).collect();
        let place = |status: &ClusterStatus| (status.applied_index, status.state_checksum);
        (answers.len() == 3 && answers.iter().all(|status| place(status) == place(&answers[0]))).then_some(())
    })
    .await
}

#[tokio::test]
async fn leader_panic_before_recovery_restarts_no_task() -> Result<()> {
    let mut cluster = TestCluster::start(3, 2, 1, &[]).await?;
    let job = submit(&cluster).await?;
    let before = cluster.until_flowing(job.job, 1_000).await?;
    let old = cluster.leader_status().await?;
    let armed = cluster.set_fail_point(&COORDINATORS, "leader.start.pre_recover", "1*panic")?;
    cluster.processes.kill(cluster.leader_of(&old)?).await?;
    armed.until_fired(1).await?;
    let client = cluster.client();
    poll("the takeover is recorded", || async {
        let status = client.leader_status().await.ok()?;
        status.takeovers.into_iter().find(|takeover| takeover.job == job.job && Some(takeover.epoch) > old.epoch)
    })
    .await?;
    job.go_on()?;
    let after = cluster.until_flowing(job.job, before.records_in + 1).await?;
    assert_eq!((attempts(&after), after.restarts), (attempts(&before), 0));
    check_result(&cluster, job).await
}

#[tokio::test]
async fn leader_crash_before_replicating_a_submission_runs_it_once() -> Result<()> {
    let mut cluster = TestCluster::start(3, 2, 1, &[]).await?;
    let leader = cluster.leader().await?;
    let armed = cluster.set_fail_point(&[leader], "raft.append.post_sync", "1*abort")?;
    let job = submit(&cluster).await?;
    armed.until_fired(1).await?;
    poll("the leader has crashed", || async { cluster.processes.pid(leader).is_none().then_some(()) }).await?;
    cluster.until_flowing(job.job, 1_000).await?;
    check_result(&cluster, job).await?;
    all_agree(&mut cluster).await
}

#[tokio::test]
async fn a_submission_whose_answer_was_lost_is_repeated_and_gives_one_job() -> Result<()> {
    let cluster = TestCluster::start(3, 2, 1, &[]).await?;
    let old = cluster.leader_status().await?;
    let armed = cluster.set_fail_point(&COORDINATORS, "job.submit.post_propose", "1*panic")?;
    let job = submit(&cluster).await?;
    armed.until_fired(1).await?;
    cluster.until_flowing(job.job, 1_000).await?;
    let epoch = cluster.leader_status().await?.epoch;
    assert!(epoch > old.epoch, "a decision without news of it ends the leadership: {epoch:?}");
    check_result(&cluster, job).await
}

#[tokio::test]
async fn job_ends_despite_a_crash_while_committing_its_output() -> Result<()> {
    for point in ["sink.commit.pre", "sink.commit.post"] {
        let cluster = TestCluster::start(1, 1, 2, &[]).await?;
        let worker = ProcessName::TaskManager(1);
        // Executors inherit their task manager's fail points at startup.
        let armed = cluster.set_fail_point(&[worker], point, "abort")?;
        let job = submit(&cluster).await?;
        cluster.until_flowing(job.job, 1_000).await?;
        cluster.clear_fail_point(&[worker], point)?;
        check_result(&cluster, job).await?;
        armed.until_fired(1).await?;
    }
    Ok(())
}

#[tokio::test]
async fn task_manager_retries_a_failed_registration() -> Result<()> {
    let mut cluster = TestCluster::start(3, 1, 2, &[]).await?;
    let job = submit(&cluster).await?;
    let before = cluster.until_flowing(job.job, 1_000).await?;
    let worker = ProcessName::TaskManager(1);
    let armed = cluster.set_fail_point(&[worker], "tm.register.pre", "5*error")?;
    let leader = cluster.leader().await?;
    cluster.processes.kill(leader).await?;
    armed.until_fired(5).await?;
    job.go_on()?;
    let after = cluster.until_flowing(job.job, before.records_in + 1).await?;
    assert_eq!((attempts(&after), after.restarts), (attempts(&before), 0));
    check_result(&cluster, job).await
}

#[tokio::test]
async fn job_leaves_a_task_manager_whose_sessions_keep_breaking() -> Result<()> {
    let cluster = TestCluster::start(1, 2, 2, &["heartbeat.interval=200ms", "heartbeat.timeout=1500ms"]).await?;
    let job = submit(&cluster).await?;
    let first = cluster.until_flowing(job.job, 1_000).await?.attempts.remove(0);
    let worker = cluster.host_of(&first)?;
    let name = worker.to_string();
    let armed = cluster.set_fail_point(&[worker], "tm.heartbeat.pre", "error")?;
    armed.until_fired(5).await?;

    let alarmed = async || cluster.leader_status().await.ok().filter(|status| !status.alarm_details.is_empty());
    let status = poll("an alarm is raised", alarmed).await?;
    let alarm = &status.alarm_details[0];
    assert_eq!((alarm.code, alarm.machine.as_ref()), (AlarmCode::BreakingSession, Some(&name)));
    assert_eq!(cluster.leader_status().await?.task_managers.len(), 1);
    let moved = cluster.until_job(job.job, "the job restarts", |job| job.restarts > 0).await?;
    let cause = moved.history.iter().find_map(|entry| entry.cause.as_ref()).context("a failure")?;
    assert!(cause.message.contains("its session broke"), "{}", cause.message);
    check_result(&cluster, job).await?;

    cluster.clear_fail_point(&[worker], "tm.heartbeat.pre")?;
    let executor = first.process_id.context("an executor")?;
    poll("the old executor has ended", async || (!is_alive(executor)).then_some(())).await?;
    let is_whole = |status: &ClusterStatus| status.task_managers.len() == 2 && status.alarm_details.is_empty();
    poll("the task manager is back", async || cluster.leader_status().await.ok().filter(is_whole)).await.map(drop)
}

#[tokio::test]
async fn job_master_panic_restarts_no_task() -> Result<()> {
    let cluster = TestCluster::start(1, 2, 1, &[]).await?;
    let job = submit(&cluster).await?;
    let before = cluster.until_flowing(job.job, 1_000).await?;
    let epoch = cluster.leader_status().await?.epoch;
    let armed = cluster.set_fail_point(&[cluster.leader().await?], "job.master.tick", "3*panic")?;
    armed.until_fired(3).await?;
    job.go_on()?;
    let after = cluster.until_flowing(job.job, before.records_in + 1).await?;
    assert_eq!((attempts(&after), after.restarts), (attempts(&before), 0));
    check_result(&cluster, job).await?;
    assert_eq!(cluster.leader_status().await?.epoch, epoch, "the leadership is unaffected");
    Ok(())
}

#[tokio::test]
async fn repeated_job_master_panics_fail_the_job_and_free_its_slots() -> Result<()> {
    let cluster = TestCluster::start(1, 2, 1, &[]).await?;
    let job = submit(&cluster).await?;
    cluster.until_flowing(job.job, 1_000).await?;
    let epoch = cluster.leader_status().await?.epoch;
    let armed = cluster.set_fail_point(&[cluster.leader().await?], "job.master.tick", "6*panic")?;
    armed.until_fired(6).await?;
    let failed = cluster.until_job(job.job, "the job fails", |details| details.status.is_terminal()).await?;
    let causes: Vec<&str> = failed.history.iter().filter_map(|entry| Some(&*entry.cause.as_ref()?.message)).collect();
    assert_eq!(failed.status.name(), "FAILED", "{causes:?}");
    assert!(causes.iter().any(|cause| cause.contains("the job master panicked")), "{causes:?}");
    drop(job);
    let next = cluster.submit_held(Path::new(JOB), "other", NUMBERS).await?;
    cluster.until_flowing(next.job, 1_000).await?;
    assert_eq!(next.release().await?.code, Some(0));
    assert_eq!(cluster.leader_status().await?.epoch, epoch, "the leadership is unaffected");
    Ok(())
}

#[tokio::test]
async fn a_leader_whose_disk_hangs_is_replaced() -> Result<()> {
    let mut cluster = TestCluster::start(3, 1, 1, &[]).await?;
    let old = cluster.leader_status().await?;
    let leader = cluster.leader_of(&old)?;
    let armed = cluster.set_fail_point(&[leader], "raft.sync", "sleep(600000)")?;
    let client = cluster.client();
    // Any write needs a sync.
    let write = client.drain(&old.task_managers[0].name.0);
    let replaced = poll("there is another leader", || async {
        client.leader_status().await.ok().filter(|status| status.epoch > old.epoch)
    });
    tokio::join!(write, replaced).1?;
    armed.until_fired(1).await?;
    let address = cluster.processes.http_address(leader)?;
    let names_disk =
        async || http::get(&address, "/ready").await.ok().filter(|it| it.contains("a sync of the Raft log"));
    poll("the old leader blames its disk", names_disk).await?;
    Ok(cluster.processes.kill(leader).await?)
}

#[tokio::test]
async fn coordinator_with_a_deleted_raft_folder_acknowledges_no_write() -> Result<()> {
    let cluster = TestCluster::start(1, 1, 1, &[]).await?;
    let (leader, status) = (ProcessName::Coordinator(1), cluster.leader_status().await?);
    std::fs::remove_dir_all(cluster.processes.process_dir(leader).join("raft"))?;
    let client = cluster.client().with_timeout(std::time::Duration::from_secs(3));
    assert!(client.drain(&status.task_managers[0].name.0).await.is_err());
    let said = || async {
        let log = std::fs::read_to_string(cluster.processes.log(leader)).ok()?;
        log.contains("the folder was deleted or replaced").then_some(())
    };
    poll("the coordinator says why", said).await
}

#[tokio::test]
async fn cluster_clock_does_not_lag_after_a_slow_takeover() -> Result<()> {
    let cluster = TestCluster::start(3, 0, 1, &[]).await?;
    let leader = cluster.leader().await?;
    let next = ProcessName::Coordinator(if leader == ProcessName::Coordinator(1) { 2 } else { 1 });
    let armed = cluster.set_fail_point(&[next], "leader.start.pre_recover", "1*sleep(5000)")?;
    let client = cluster.client();
    poll("the transfer", async || client.transfer_leader(Some(&next.to_string())).await.ok()).await?;
    armed.until_fired(1).await?;
    client.submit_job(&tidemill_tests::load::waiting_job()).await?;
    let job = tidemill_tests::load::waiting_job();
    client.submit_job(&job).await?;
    assert!(Some(client.get_job(job.id).await?.submitted.0 + 2_000) >= job.id.unix_ms());
    Ok(())
}
