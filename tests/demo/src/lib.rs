//! The demo: kills the leader of three coordinators during a word count, rescales the job, and verifies its output.

pub mod observe;
mod text;
mod verdict;

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tidemill::cli::local_cluster::{LocalCluster, LocalClusterSpec, ProcessName, Programs};
use tidemill::job_client::{JobClient, JobDetails, Takeover};
use tidemill_model::id::{JobId, LeaderEpoch};
use tidemill_test_servers::{KillOnDrop, pace, poll};

use observe::{first_write, is_alive, now};
use verdict::check_counts;

/// The time for which the job runs on after the kill. A new leader gives up on silent task managers within 10 s.
const AFTER_KILL: Duration = Duration::from_secs(12);
/// The leader is killed once this many lines have been read.
const LINES_BEFORE_KILL: u64 = 2_000;

/// The folders that the demo uses.
#[derive(Debug, Clone)]
pub struct Demo {
    /// The folder for text, output and the cluster's data.
    pub dir: PathBuf,
    /// The folder of the built binaries and `examples/`.
    pub bin_dir: PathBuf,
}

/// An observation of the running job, before or after the kill.
struct JobObservation {
    details: JobDetails,
    epoch: LeaderEpoch,
    leader: String,
}

impl Demo {
    /// Runs the demo.
    pub async fn run(&self) -> Result<()> {
        let input = self.dir.join("text");
        let text = text::write(&input, &self.example("generate_text"))?;
        println!("text: {} files of the machine's documentation, and one of generated words", text.real_files);
        println!("input: {:.1} MB in {}", text.bytes()? as f64 / 1e6, input.display());

        let mut cluster = self.start_cluster().await?;
        let outcome = self.kill_the_leader(&mut cluster, &input).await;
        let stopped = cluster.stop().await.context("stop the cluster");
        let pids: Vec<u32> = outcome?;
        stopped?;
        poll("no process is left", || async { (!pids.iter().any(|&pid| is_alive(pid))).then_some(()) }).await?;
        println!("processes left: 0");
        check_counts(&text, &self.dir.join("counts"))
    }

    fn example(&self, name: &str) -> PathBuf {
        self.bin_dir.join("examples").join(name)
    }

    async fn start_cluster(&self) -> Result<LocalCluster> {
        let programs = Programs {
            coordinator: self.bin_dir.join("tidemill-coordinator"),
            task_manager: self.bin_dir.join("tidemill-taskmanager"),
        };
        let cluster = LocalCluster::start(LocalClusterSpec {
            dir: self.dir.join("cluster"),
            coordinators: Some(3),
            task_managers: Some(2),
            slots: Some(2),
            settings: Vec::new(),
            programs,
            kill_on_drop: true,
        })
        .await?;
        println!("cluster: 3 coordinators, 2 task managers with 2 slots each; {}", cluster.addresses().join(","));
        println!("dashboard: {}", cluster.layout().dashboard());
        Ok(cluster)
    }

    /// Returns the ids of the processes that must have exited after the cluster stops.
    async fn kill_the_leader(&self, cluster: &mut LocalCluster, input: &Path) -> Result<Vec<u32>> {
        let output = self.dir.join("counts");
        let checkpoints = std::path::absolute(self.dir.join("checkpoints"))?;
        let go = self.dir.join("go");
        // An earlier demo in this folder may have left the file.
        drop(std::fs::remove_file(&go));
        let mut job = Command::new(self.bin_dir.join("tidemill-demo-job"))
            .args([input, &output, &go])
            .stdout(Stdio::null())
            // A rescale needs checkpoints.
            .arg("-Dexecution.runtime-mode=streaming")
            .args(["-p", "2", "--coordinators", &cluster.addresses().join(",")])
            .arg("-Dexecution.checkpointing.interval=5s")
            .arg(format!("-Dexecution.checkpointing.dir={}", checkpoints.display()))
            .spawn()
            .map(KillOnDrop)
            .context("start the word count in the client role")?;
        let client = cluster.client();
        let id = poll("the job is there", || async { Some(client.list_jobs().await.ok()?.first()?.id) }).await?;
        let before = self.observe(&client, id, |details| details.records_in >= LINES_BEFORE_KILL).await?;
        let running = before.details.attempts.iter().filter(|attempt| !attempt.report.state.is_terminal()).count();
        println!(
            "before: {} leads (epoch {}), {running} attempts run, {} lines read",
            before.leader, before.epoch, before.details.records_in
        );

        let victim = victim(cluster, &before)?;
        let survivors: Vec<String> =
            cluster.addresses().into_iter().filter(|address| *address != before.leader).collect();
        let killed = now();
        cluster.kill(victim).await?;
        let write = first_write(&survivors, killed).await?;
        println!("kill -9 {victim}; first acknowledged write after {:.0} ms", write.as_secs_f64() * 1e3);

        let takeover = poll("the takeover is recorded", || async {
            let status = client.leader_status().await.ok()?;
            status.takeovers.into_iter().find(|takeover| takeover.job == id && takeover.epoch > before.epoch)
        })
        .await?;
        let at_takeover = client.get_job(id).await?.records_in.max(before.details.records_in);
        let after = self.observe(&client, id, |details| details.records_in > at_takeover).await?;
        self.check_takeover(&before, &after, &takeover, running)?;
        // A cluster's first rescale begins a format that every coordinator must confirm.
        cluster.start_process(victim).await?;
        println!("{victim} runs again");
        let rescaled = rescale(&client, id).await?;
        pace(AFTER_KILL.saturating_sub(now().duration_since(killed))).await;
        ensure!(job.0.try_wait()?.is_none(), "the job ended less than {AFTER_KILL:?} after the kill: nothing shown");
        std::fs::write(go, "").context("let the job finish at full speed")?;
        let status = job.0.wait()?;
        let flowed = now().duration_since(killed);
        ensure!(status.success(), "the word count in the client role failed: {status}");
        println!("the client noticed nothing: exit 0, {:.1} s after the kill", flowed.as_secs_f64());
        let restarts = client.get_job(id).await?.restarts;
        ensure!(restarts == 0, "the job was restarted {restarts} times");
        let executors =
            after.details.attempts.iter().chain(&rescaled.attempts).filter_map(|attempt| attempt.process_id);
        Ok(cluster.layout().running().into_iter().map(|(_, pid)| pid).chain(executors).collect())
    }

    async fn observe(
        &self,
        client: &JobClient,
        job: JobId,
        wanted: impl Fn(&JobDetails) -> bool,
    ) -> Result<JobObservation> {
        poll("records flow", || async {
            let details = client.get_job(job).await.ok().filter(&wanted)?;
            let status = client.leader_status().await.ok()?;
            let leader = status.leader()?.client_address.clone();
            Some(JobObservation { details, epoch: status.epoch?, leader })
        })
        .await
    }

    fn check_takeover(
        &self,
        before: &JobObservation,
        after: &JobObservation,
        takeover: &Takeover,
        running: usize,
    ) -> Result<()> {
        let emitted = after.details.records_in - before.details.records_in;
        println!("after: {} leads (epoch {})", after.leader, after.epoch);
        println!(
            "tasks adopted: {} of {running} running, tasks restarted: {}",
            takeover.tasks_adopted, takeover.tasks_restarted
        );
        println!("lines read under the new epoch so far: {emitted}");
        ensure!(after.leader != before.leader && after.epoch > before.epoch, "the leader did not change");
        ensure!(
            running > 0 && usize::try_from(takeover.tasks_adopted)? == running,
            "not every running attempt was adopted"
        );
        ensure!(takeover.tasks_restarted == 0, "attempts were restarted");
        ensure!(emitted > 0, "no record was emitted under the new epoch");
        let places = |seen: &JobObservation| -> Vec<_> {
            seen.details.attempts.iter().map(|attempt| (attempt.report.attempt, attempt.process_id)).collect()
        };
        ensure!(places(before) == places(after), "an attempt or its process changed");
        let mut processes: Vec<_> = after.details.attempts.iter().filter_map(|attempt| attempt.process_id).collect();
        processes.sort_unstable();
        processes.dedup();
        println!("executor process ids unchanged: {processes:?}");
        Ok(())
    }
}

/// Doubles the running job's parallelism, and returns its details afterwards.
async fn rescale(client: &JobClient, job: JobId) -> Result<JobDetails> {
    let pause = client.rescale(job, 4).await?.pause.map_or("an unknown time".to_owned(), |pause| format!("{pause:?}"));
    let details = client.get_job(job).await?;
    ensure!(details.graph.slots_needed() == 4, "the job does not use 4 slots after its rescale");
    println!("rescaled from parallelism 2 to 4: {} attempts run, the job paused for {pause}", details.attempts.len());
    Ok(details)
}

fn victim(cluster: &LocalCluster, seen: &JobObservation) -> Result<ProcessName> {
    let index =
        cluster.addresses().iter().position(|address| *address == seen.leader).context("the leader's address")?;
    Ok(ProcessName::Coordinator(u32::try_from(index)? + 1))
}
