//! A Tidemill cluster of real processes with two task managers, driven by the command line.

use std::fs;
use std::process::Command;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tidemill::job_client::{JobClient, ReshapePhase, ReshapeTarget, reshape_request};
use tidemill_test_servers::{Folder, Process, RELAXED_TIMERS, eventually, output, until};

use crate::JOB;

pub(crate) struct Cluster {
    /// The newest job's id.
    pub(crate) job: String,
    /// Further settings of each job.
    pub(crate) settings: Vec<&'static str>,
    coordinators: Vec<String>,
    /// The process ids of the coordinators, then of the task managers.
    pids: Vec<i32>,
    restarted: Vec<Process>,
    _stop: Process,
    pub(crate) folder: Folder,
}

fn command_line() -> String {
    std::env::var("TIDEMILL_BIN_DIR").expect("TIDEMILL_BIN_DIR, which `make test` sets") + "/tidemill"
}

fn pid(process: &Value) -> i32 {
    process["pid"].as_i64().unwrap().try_into().unwrap()
}

pub(crate) fn signal(pid: i32, signal: Signal) {
    kill_process(Pid::from_raw(pid).unwrap(), signal).unwrap();
}

impl Cluster {
    pub(crate) fn start(coordinators: u32) -> Self {
        let folder = Folder::default();
        let dir = folder.path("cluster");
        let stop = Process::finally(&[&command_line(), "cluster", "stop", "--dir", &dir]);
        let words = format!("cluster start --json --coordinators {coordinators} --taskmanagers 2 --slots 2 --dir");
        let mut command = Command::new(command_line());
        command.args(words.split(' ')).arg(dir).args(RELAXED_TIMERS.into_iter().flat_map(|setting| ["-D", setting]));
        let started: Value = serde_json::from_str(&output(&mut command)).unwrap();
        Self {
            job: String::new(),
            settings: Vec::new(),
            coordinators: serde_json::from_value(started["coordinators"].clone()).unwrap(),
            pids: started["processes"].as_array().unwrap().iter().map(pid).collect(),
            restarted: Vec::new(),
            _stop: stop,
            folder,
        }
    }

    pub(crate) fn command(&self, words: &[&str]) -> Command {
        let mut command = Command::new(command_line());
        command.env("TIDEMILL_COORDINATORS", self.coordinators.join(",")).args(words);
        command
    }

    /// Returns `Null` while the cluster has no leader.
    pub(crate) fn ask(&self, words: &[&str]) -> Value {
        serde_json::from_slice(&self.command(words).arg("--json").output().unwrap().stdout).unwrap_or_default()
    }

    pub(crate) fn status(&self) -> Value {
        self.ask(&["status", &self.job])
    }

    /// Submits a job. A parallelism above 2 needs both task managers.
    pub(crate) fn run(&mut self, parallelism: u32, savepoint: Option<&str>, arguments: &[&str]) {
        self.job = output(&mut self.submission(parallelism, savepoint, arguments));
    }

    /// Submits a job that may fail before it runs.
    pub(crate) fn submit(&mut self, parallelism: u32, savepoint: Option<&str>, arguments: &[&str]) {
        self.submission(parallelism, savepoint, arguments).output().unwrap();
        let jobs = self.ask(&["list"]);
        let newest = jobs["jobs"].as_array().unwrap().iter().max_by_key(|job| job["submitted_ms"].as_u64().unwrap());
        newest.unwrap()["id"].as_str().unwrap().clone_into(&mut self.job);
    }

    fn submission(&self, parallelism: u32, savepoint: Option<&str>, arguments: &[&str]) -> Command {
        let settings = [
            "execution.runtime-mode=streaming",
            "execution.checkpointing.interval=300 ms",
            &format!("execution.checkpointing.dir={}", self.folder.path("checkpoints")),
            "restart-strategy.exponential-delay.max-backoff=1 s",
        ];
        let mut command = self.command(&["run", "-d", "-p", &parallelism.to_string()]);
        command.args(settings.iter().chain(&self.settings).flat_map(|setting| ["-D", setting]));
        command.args(savepoint.into_iter().flat_map(|path| ["-s", path]));
        command.args([JOB, "--"]).args(arguments);
        command
    }

    /// Waits for a checkpoint that begins after this call.
    pub(crate) fn await_checkpoint(&self) {
        let mut first = None;
        until("checkpoints complete", || {
            let status = self.status();
            assert_ne!(status["status"].as_str().map(str::to_lowercase).as_deref(), Some("failed"));
            status["checkpoints_completed"].as_u64().is_some_and(|count| count >= *first.get_or_insert(count) + 2)
        });
    }

    /// Waits until the job has failed for good, and returns the cause.
    pub(crate) fn await_failure(&self) -> String {
        until("the job fails", || {
            self.status()["status"].as_str().is_some_and(|status| status.eq_ignore_ascii_case("failed"))
        });
        self.status()["failure"]["message"].as_str().unwrap().to_owned()
    }

    /// Stops the job, and returns its savepoint.
    pub(crate) fn stop(&self) -> String {
        let path = self.folder.path(&self.job);
        output(&mut self.command(&["stop", &self.job, &path]));
        path
    }

    /// Rescales the running job, which must need no restart for it.
    pub(crate) fn rescale(&mut self, parallelism: u32) {
        self.rescale_during(parallelism, |_| ());
    }

    /// Rescales the running job, and kills the leader once the job is held or handed over.
    pub(crate) fn rescale_and_kill_leader(&mut self, parallelism: u32) {
        let leader = self.leader();
        self.rescale_during(parallelism, |cluster| cluster.kill(leader));
    }

    fn rescale_during(&mut self, parallelism: u32, fault: impl FnOnce(&mut Self)) {
        let (job, mut fault) = (self.job.parse().unwrap(), Some(fault));
        tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
            let client = JobClient::new(self.coordinators.clone());
            let restarts = client.get_job(job).await.unwrap().restarts;
            let request = reshape_request(ReshapeTarget::Parallelism(parallelism));
            let number = client.reshape(job, &request).await.unwrap().number;
            let (details, ended) = eventually("the rescale ends", async || {
                let details = client.get_job(job).await.ok()?;
                let reshape = details.reshapes.iter().find(|reshape| reshape.number == number)?.clone();
                let is_due =
                    matches!(reshape.phase, ReshapePhase::Switching | ReshapePhase::Starting | ReshapePhase::Completed);
                fault.take_if(|_| is_due).into_iter().for_each(|fault| fault(self));
                reshape.phase.has_ended().then_some((details, reshape))
            })
            .await;
            println!("the rescale {} paused the job for {:?}", ended.description, ended.pause);
            assert_eq!((ended.phase, details.restarts), (ReshapePhase::Completed, restarts), "{:?}", ended.reason);
            assert_eq!(details.graph.slots_needed(), parallelism);
        });
    }

    /// Kills the task manager 0 or 1, and starts it again.
    pub(crate) fn kill_task_manager(&mut self, index: usize) {
        self.await_restart(|cluster| cluster.kill(cluster.coordinators.len() + index));
    }

    pub(crate) fn kill_leader(&mut self) {
        self.kill(self.leader());
    }

    fn leader(&self) -> usize {
        let mut index = None;
        until("the cluster has a leader", || {
            let status = self.ask(&["cluster", "status"]);
            index = self.coordinators.iter().position(|address| status["leader"] == **address);
            index.is_some()
        });
        index.unwrap()
    }

    pub(crate) fn await_restart(&mut self, cause: impl FnOnce(&mut Self)) {
        let before = self.status()["restarts"].as_u64();
        cause(self);
        until("the job restarts", || self.status()["restarts"].as_u64() > before);
    }

    fn kill(&mut self, index: usize) {
        let process = format!("/proc/{}", self.pids[index]);
        let words = fs::read_to_string(format!("{process}/cmdline")).unwrap();
        signal(self.pids[index], Signal::KILL);
        let is_gone = || fs::read(format!("{process}/cmdline")).unwrap_or_default().is_empty();
        until("the process is gone", || {
            is_gone() && fs::read_dir(format!("{process}/task")).map_or(0, Iterator::count) <= 1
        });
        let words: Vec<_> =
            ["sh", "-c", "echo $$; exec \"$@\"", "sh"].into_iter().chain(words.split_terminator('\0')).collect();
        let process = Process::start(&words, &self.folder.path(&format!("{}.log", self.restarted.len())), "KILL");
        until("the process tells its id", || process.log().contains('\n'));
        self.pids[index] = process.log().lines().next().unwrap().parse().unwrap();
        self.restarted.push(process);
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let history = self.status()["history"].take();
            let causes =
                history.as_array().into_iter().flatten().filter_map(|entry| entry["cause"]["message"].as_str());
            causes.rev().take(5).for_each(|cause| eprintln!("the job failed with: {cause}"));
        }
    }
}
