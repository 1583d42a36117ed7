//! The demo: kills the machine that has both the leader and a word count, rescales the job, and verifies its output.

pub mod machines;
pub mod observe;
mod text;
mod verdict;

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use rustix::process::Signal;
use tidemill::job_client::JobClient;
use tidemill_cli::local_cluster::{LocalCluster, LocalClusterSpec, Programs};
use tidemill_model::id::JobId;
use tidemill_test_servers::{KillOnDrop, poll};

use machines::{Machine, process_ids, signal_all};
use observe::{is_alive, now, published_parts};
use verdict::check_counts;

/// The folders that the demo uses.
#[derive(Debug, Clone)]
pub struct Demo {
    /// The folder for text, output and the cluster's data.
    pub dir: PathBuf,
    /// The folder of the built binaries and `examples/`.
    pub bin_dir: PathBuf,
}

impl Demo {
    /// Runs the demo.
    pub async fn run(&self) -> Result<()> {
        let input = self.dir.join("text");
        let text = text::write(&input, &self.bin_dir.join("examples/generate_text"))?;
        println!("text: {} files of the machine's documentation, and one of generated words", text.real_files);
        println!("input: {:.1} MB in {}", text.bytes()? as f64 / 1e6, input.display());

        let mut cluster = self.start_cluster().await?;
        let outcome = self.count_words(&mut cluster, &input).await;
        let stopped = cluster.stop().await.context("stop the cluster");
        let pids: Vec<u32> = outcome?;
        stopped?;
        poll("no process is left", || async { (!pids.iter().any(|&pid| is_alive(pid))).then_some(()) }).await?;
        println!("processes left: 0");
        check_counts(&text, &self.output())
    }

    fn output(&self) -> PathBuf {
        self.dir.join("counts")
    }

    async fn start_cluster(&self) -> Result<LocalCluster> {
        let programs = Programs {
            coordinator: self.bin_dir.join("tidemill-coordinator"),
            task_manager: self.bin_dir.join("tidemill-taskmanager"),
        };
        let cluster = machines::start(LocalClusterSpec {
            dir: self.dir.join("cluster"),
            coordinators: None,
            task_managers: None,
            slots: Some(4),
            settings: Vec::new(),
            programs,
            kill_on_drop: true,
        })
        .await?;
        println!("cluster: 3 machines, each with a coordinator and a task manager; {}", cluster.addresses().join(","));
        println!("dashboard: {}", cluster.layout().dashboard());
        Ok(cluster)
    }

    /// Returns the ids of the processes that must have exited after the cluster stops.
    async fn count_words(&self, cluster: &mut LocalCluster, input: &Path) -> Result<Vec<u32>> {
        let checkpoints = std::path::absolute(self.dir.join("checkpoints"))?;
        let go = self.dir.join("go");
        ensure!(!self.output().exists(), "{} exists; remove it, or name another folder", self.output().display());
        // An earlier demo in this folder may have left the file.
        drop(std::fs::remove_file(&go));
        let mut job = Command::new(self.bin_dir.join("tidemill-demo-job"))
            .args([input, &self.output(), &go])
            .stdout(Stdio::null())
            .arg("-Dexecution.runtime-mode=streaming")
            .args(["-p", "2", "--coordinators", &cluster.addresses().join(",")])
            .args(["-Dexecution.checkpointing.interval=1s", "-Dstate.mirror=true"])
            .arg(format!("-Dexecution.checkpointing.dir={}", checkpoints.display()))
            .spawn()
            .map(KillOnDrop)
            .context("start the word count in the client role")?;
        let client = cluster.client();
        let id = poll("the job is there", || async { Some(client.list_jobs().await.ok()?.first()?.id) }).await?;
        let killed = self.lose_machine(cluster, id).await?;
        rescale(&client, id).await?;
        let servers: Vec<_> = cluster.layout().names().collect();
        let running = process_ids(cluster, &servers)?;
        std::fs::write(go, "").context("let the job finish at full speed")?;
        let status = job.0.wait()?;
        ensure!(status.success(), "the word count in the client role failed: {status}");
        println!("the job has finished, and its client exits with 0");
        Ok([killed, running].concat())
    }

    /// Kills the job's machine while it leads, and starts it again. Returns the ids of the killed processes.
    async fn lose_machine(&self, cluster: &mut LocalCluster, job: JobId) -> Result<Vec<u32>> {
        let client = cluster.client();
        until_protected(&client, job).await?;
        let victim = Machine::of_job(&client.get_job(job).await?)?;
        victim.take_lead(cluster).await?;
        let zones = until_protected(&client, job).await?;
        println!("before: {victim} leads; the job runs on {zones}");

        let servers = [victim.coordinator(), victim.task_manager()];
        let pids = process_ids(cluster, &servers)?;
        self.until_output().await?;
        ensure!(Machine::of_leader(cluster).await? == victim, "{victim} has lost the lead before its kill");
        ensure!(Machine::of_job(&client.get_job(job).await?)? == victim, "the job has left {victim} before its kill");
        let killed = now();
        signal_all(&pids, Signal::KILL)?;
        println!("kill -9 everything on {victim}: {}, {} and its executors", servers[0], servers[1]);
        for server in servers {
            cluster.kill(server).await?;
        }
        self.until_output().await?;
        println!("committed output paused for {:.2} s", now().duration_since(killed).as_secs_f64());

        let leader = Machine::of_leader(cluster).await?;
        let zones = until_protected(&client, job).await?;
        let details = client.get_job(job).await?;
        let checkpoint = details.restored_checkpoint.context("the job has restored no checkpoint")?;
        ensure!(leader != victim && Machine::of_job(&details)? != victim, "{victim} is still in use");
        println!("after: {leader} leads; the job went on from checkpoint {checkpoint} on {zones}");
        // A cluster's first rescale begins a format that every coordinator must confirm.
        for server in servers {
            cluster.start_process(server).await?;
        }
        println!("{victim} runs again");
        Ok(pids)
    }

    /// Waits until the job publishes a further file.
    async fn until_output(&self) -> Result<()> {
        let count = || published_parts(&self.output()).len();
        let before = count();
        poll("the job publishes output", || async { (count() > before).then_some(()) }).await
    }
}

/// Waits until another machine has a copy of the job's state, and describes the job's zones.
async fn until_protected(client: &JobClient, job: JobId) -> Result<String> {
    poll("the job is protected", || async {
        let zones = client.get_job(job).await.ok()?.zones?;
        zones.is_protected.then(|| zones.summary())
    })
    .await
}

/// Doubles the running job's parallelism.
async fn rescale(client: &JobClient, job: JobId) -> Result<()> {
    let pause = client.rescale(job, 4).await?.pause.map_or("an unknown time".to_owned(), |pause| format!("{pause:?}"));
    let details = client.get_job(job).await?;
    ensure!(details.graph.slots_needed() == 4, "the job does not use 4 slots after its rescale");
    println!("rescaled from parallelism 2 to 4: {} attempts run, the job paused for {pause}", details.attempts.len());
    Ok(())
}
