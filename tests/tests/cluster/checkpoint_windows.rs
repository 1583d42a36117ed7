//! Crashes in each phase of a checkpoint must not change a job's output.

use std::cell::RefCell;
use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use tidemill::job_client::{AttemptDetails, JobDetails};
use tidemill_cli::local_cluster::ProcessName;
use tidemill_model::id::{CheckpointId, JobId};
use tidemill_model::job::JobStatus;
use tidemill_test_servers::poll;
use tidemill_tests::cluster::TestCluster;
use tidemill_tests::fail_point::ArmedFailPoint;
use tidemill_tests::orders_cluster::{OrdersCluster, kill_process};

use crate::JOB;

/// The job needs both.
const TASK_MANAGERS: u32 = 2;

/// Restarts per fail point.
const RESTARTS: u32 = 3;

/// Executor fail points. Most skip the first hits, so that there is new state to restore.
const IN_EXECUTORS: [(&str, &str); 7] = [
    ("ckpt.ack", "3*off->1*abort"),
    ("ckpt.notify", "3*off->1*abort"),
    ("restore.pre", "1*abort"),
    ("sink.precommit.pre", "5*off->1*abort"),
    ("sink.precommit.post", "5*off->1*abort"),
    ("sink.commit.pre", "5*off->1*abort"),
    ("sink.commit.post", "5*off->1*abort"),
];

/// Leader fail points: at the trigger, before and after completion, and before garbage deletion.
const IN_LEADERS: [&str; 4] = ["ckpt.trigger", "ckpt.pre_commit", "ckpt.post_commit", "gc.pre_delete"];

struct CrashPointCluster {
    orders: OrdersCluster,
    restored: BTreeSet<CheckpointId>,
    crashes: u32,
}

fn task_managers() -> Vec<ProcessName> {
    (1..=TASK_MANAGERS).map(ProcessName::TaskManager).collect()
}

fn kill_executors(details: &JobDetails) -> Result<()> {
    let executors: BTreeSet<u32> = details.attempts.iter().filter_map(|attempt| attempt.process_id).collect();
    executors.into_iter().try_for_each(kill_process)
}

impl CrashPointCluster {
    async fn start(lines: u64) -> Result<Self> {
        let cluster = TestCluster::start(3, TASK_MANAGERS, 2, &[]).await?;
        let orders = OrdersCluster::new(cluster, JOB, lines)?;
        Ok(Self { orders, restored: BTreeSet::new(), crashes: 0 })
    }

    async fn until_checkpoint(&mut self, job: JobId, after: Option<CheckpointId>) -> Result<JobDetails> {
        let details = self.orders.until_checkpoint(job, after).await?;
        self.restored.extend(details.restored_checkpoint);
        Ok(details)
    }

    /// Sets a fail point and kills all executors, which inherit their task manager's fail points only at startup.
    fn set_in_executors(&self, details: &JobDetails, point: &str, action: &str) -> Result<ArmedFailPoint> {
        let armed = self.orders.cluster.set_fail_point(&task_managers(), point, action)?;
        kill_executors(details)?;
        Ok(armed)
    }

    async fn crash_executors(&mut self, job: JobId, point: &str, action: &str) -> Result<()> {
        let before = self.until_checkpoint(job, None).await?;
        let armed = self.set_in_executors(&before, point, action)?;
        let seen = RefCell::new(BTreeSet::new());
        let crashed = |details: &JobDetails| {
            seen.borrow_mut().extend(details.restored_checkpoint);
            details.restarts > before.restarts + RESTARTS
        };
        let after = self.orders.cluster.until_job(job, point, crashed).await?;
        armed.until_fired(RESTARTS as usize).await?;
        self.crashes += after.restarts - before.restarts;
        self.restored.extend(seen.into_inner());
        self.orders.cluster.clear_fail_point(&task_managers(), point)?;
        // Kill the executors that still have the fail point.
        let last = self.orders.cluster.client().get_job(job).await?;
        kill_executors(&last)?;
        self.until_checkpoint(job, after.latest_checkpoint).await?;
        Ok(())
    }

    /// Crashes the leader at `point` and kills the executors, so that the next leader must restore immediately.
    async fn crash_leader(&mut self, job: JobId, point: &str) -> Result<()> {
        let before = self.until_checkpoint(job, None).await?;
        let leader = self.orders.cluster.leader().await?;
        self.orders.cluster.set_fail_point(&[leader], point, "1*abort")?.until_fired(1).await?;
        let processes = &self.orders.cluster.processes;
        poll(point, || async { processes.pid(leader).is_none().then_some(()) }).await?;
        kill_executors(&before)?;
        self.orders.cluster.processes.start_process(leader).await?;
        self.crashes += 2;
        self.until_checkpoint(job, before.latest_checkpoint).await?;
        Ok(())
    }

    /// Crashes the leader at `point` and kills all task managers, so that no process remembers the pending operation.
    async fn crash_leader_and_task_managers(&mut self, job: JobId, point: &str) -> Result<()> {
        let before = self.until_checkpoint(job, None).await?;
        let leader = self.orders.cluster.leader().await?;
        self.orders.cluster.set_fail_point(&[leader], point, "3*off->1*abort")?.until_fired(1).await?;
        let processes = &self.orders.cluster.processes;
        poll(point, || async { processes.pid(leader).is_none().then_some(()) }).await?;
        self.kill_task_managers().await?;
        self.orders.cluster.processes.start_process(leader).await?;
        self.until_checkpoint(job, before.latest_checkpoint).await?;
        Ok(())
    }

    /// Kills the task managers just before their subtasks read restored state.
    async fn kill_task_managers_during_restore(&mut self, job: JobId) -> Result<()> {
        let before = self.until_checkpoint(job, None).await?;
        self.set_in_executors(&before, "restore.pre", "sleep(600000)")?.until_fired(1).await?;
        let restores = |details: &JobDetails| {
            let waits = |attempt: &AttemptDetails| attempt.report.state.name() == "INITIALIZING";
            details.restarts > before.restarts && details.attempts.iter().any(waits)
        };
        self.orders.cluster.until_job(job, "subtasks are being restored", restores).await?;
        self.kill_task_managers().await?;
        self.until_checkpoint(job, before.latest_checkpoint).await?;
        Ok(())
    }

    async fn kill_task_managers(&mut self) -> Result<()> {
        for name in task_managers() {
            self.orders.cluster.processes.kill(name).await?;
        }
        for name in task_managers() {
            self.orders.cluster.processes.start_process(name).await?;
        }
        Ok(())
    }
}

#[tokio::test]
async fn crashes_at_each_point_of_a_checkpoint_lose_and_repeat_nothing() -> Result<()> {
    let mut windows = CrashPointCluster::start(200_000).await?;
    let submitted = windows.orders.submit("out", 4, &[]).await?;
    let job = submitted.job;
    for (point, action) in IN_EXECUTORS {
        println!("executors crash at {point}");
        windows.crash_executors(job, point, action).await?;
    }
    for point in IN_LEADERS {
        println!("the leader crashes at {point}");
        windows.crash_leader(job, point).await?;
    }
    println!("{} crashes, {} checkpoints restored", windows.crashes, windows.restored.len());
    ensure!(windows.crashes >= 20 && windows.restored.len() >= 15, "{} of {:?}", windows.crashes, windows.restored);
    windows.orders.release()?;
    windows.orders.check_result(submitted, "out").await
}

#[tokio::test]
async fn killing_leader_and_workers_together_keeps_exactly_once() -> Result<()> {
    let mut windows = CrashPointCluster::start(100_000).await?;
    let submitted = windows.orders.submit("out", 4, &[]).await?;
    let job = submitted.job;
    for point in ["ckpt.pre_commit", "ckpt.post_commit"] {
        println!("the leader crashes at {point}, and the task managers with it");
        windows.crash_leader_and_task_managers(job, point).await?;
    }
    windows.kill_task_managers_during_restore(job).await?;
    ensure!(windows.restored.len() >= 3, "each time a checkpoint is restored: {:?}", windows.restored);
    // Delay the final commit so that the kills interrupt it.
    let details = windows.until_checkpoint(job, None).await?;
    windows.set_in_executors(&details, "sink.commit.pre", "sleep(1000)")?.until_fired(1).await?;
    windows.orders.release()?;
    let committing = |details: &JobDetails| matches!(details.status, JobStatus::Committing);
    windows.orders.cluster.until_job(job, "the job commits", committing).await?;
    let leader = windows.orders.cluster.leader().await?;
    windows.orders.cluster.processes.kill(leader).await?;
    windows.kill_task_managers().await?;
    windows.orders.cluster.processes.start_process(leader).await?;
    windows.orders.check_result(submitted, "out").await
}

#[tokio::test]
async fn executors_and_the_leader_may_crash_during_the_final_commit() -> Result<()> {
    let mut windows = CrashPointCluster::start(20_000).await?;
    let submitted = windows.orders.submit("out", 4, &[]).await?;
    let job = submitted.job;
    let details = windows.until_checkpoint(job, None).await?;
    // Delay the final commit so that the kills interrupt it.
    windows.set_in_executors(&details, "sink.commit.pre", "sleep(200)")?.until_fired(1).await?;
    windows.until_checkpoint(job, details.latest_checkpoint).await?;
    windows.orders.release()?;
    let committing = |details: &JobDetails| matches!(details.status, JobStatus::Committing);
    let details = windows.orders.cluster.until_job(job, "the job commits", committing).await?;
    let leader = windows.orders.cluster.leader().await?;
    windows.orders.cluster.processes.kill(leader).await?;
    kill_executors(&details)?;
    windows.orders.cluster.processes.start_process(leader).await?;
    windows.orders.check_result(submitted, "out").await
}
