//! Runs a workload once and collects its results and resource usage.

use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use procfs::process::Process;
use serde_json::Value;
use tidemill_cli::local_cluster::{LocalCluster, ProcessName};

/// Polling interval for executor memory. The kernel tracks the peak, which must be read before the executor exits.
const MEMORY_POLL: Duration = Duration::from_millis(50);

#[derive(Debug, Clone)]
pub(super) struct RunMeasurements {
    pub(super) workload: String,
    /// Engine name from `Form::engine`.
    pub(super) form: &'static str,
    pub(super) events: u64,
    pub(super) parallelism: u64,
    pub(super) seconds: f64,
    pub(super) cpu_seconds: f64,
    /// Peak memory of the largest process.
    pub(super) memory_mb: f64,
    pub(super) count: Option<u64>,
    pub(super) digest: Option<String>,
    /// p50, p99, p99.9 and the greatest latency in milliseconds.
    pub(super) latencies: Option<[f64; 4]>,
}

impl RunMeasurements {
    /// Runs a single process that reports its own CPU time and memory.
    pub(super) fn alone(form: &'static str, command: Command) -> Result<Self> {
        let run = Self::parse(form, &output(command)?)?;
        ensure!(run.cpu_seconds > 0.0 && run.memory_mb > 0.0, "{form}: CPU time or memory is missing");
        Ok(run)
    }

    /// Runs a client and measures the cluster's task managers and executors.
    pub(super) fn on_cluster(form: &'static str, command: Command, cpu: &ClusterCpu) -> Result<Self> {
        let before = cpu.seconds();
        let (text, memory_mb) = cpu.watch_memory(|| output(command))?;
        let mut run = Self::parse(form, &text)?;
        run.cpu_seconds = cpu.seconds() - before;
        run.memory_mb = memory_mb;
        Ok(run)
    }

    fn parse(form: &'static str, text: &str) -> Result<Self> {
        let json: Value = serde_json::from_str(text).with_context(|| format!("parse {text:?}"))?;
        let number = |name: &str| json[name].as_f64().with_context(|| format!("{name} in {text}"));
        let latency = |name: &str| json[name].as_f64();
        let latencies = (|| Some([latency("p50_ms")?, latency("p99_ms")?, latency("p99_9_ms")?, latency("max_ms")?]))();
        Ok(Self {
            workload: json["workload"].as_str().context("workload")?.to_owned(),
            form,
            events: json["n"].as_u64().context("n")?,
            parallelism: json["p"].as_u64().context("p")?,
            seconds: number("seconds")?,
            // On a cluster the program reports no usage, so the caller fills it in.
            cpu_seconds: json["cpu_s"].as_f64().unwrap_or_default(),
            memory_mb: json["rss_mb"].as_f64().unwrap_or_default(),
            count: json["count"].as_u64(),
            digest: json["digest"].as_str().map(str::to_owned),
            latencies,
        })
    }

    /// Returns the run of the same form with the median CPU time.
    pub(super) fn median_among(&self, runs: &[Self]) -> Self {
        let mut same: Vec<&Self> =
            runs.iter().filter(|run| run.form == self.form && run.parallelism == self.parallelism).collect();
        same.sort_by(|one, other| one.cpu_seconds.total_cmp(&other.cpu_seconds));
        same.get(same.len() / 2).copied().unwrap_or(self).clone()
    }

    /// Returns millions of events per second.
    pub(super) fn rate(&self) -> f64 {
        self.events as f64 / self.seconds / 1e6
    }

    /// Returns millions of events per CPU second.
    pub(super) fn cpu_rate(&self) -> f64 {
        self.events as f64 / self.cpu_seconds / 1e6
    }

    pub(super) fn json(&self) -> String {
        let Self { workload, form, events, parallelism, seconds, cpu_seconds, memory_mb, .. } = self;
        let digest = self.digest.as_ref().map_or(String::new(), |digest| format!(r#","digest":"{digest}""#));
        let count = self.count.map_or(String::new(), |count| format!(r#","count":{count}"#));
        let latencies = self.latencies.map_or(String::new(), |[p50, p99, p999, max]| {
            format!(r#","p50_ms":{p50},"p99_ms":{p99},"p99_9_ms":{p999},"max_ms":{max}"#)
        });
        format!(
            r#"{{"workload":"{workload}","engine":"{form}","n":{events},"p":{parallelism},"seconds":{seconds:.3},"events_per_s":{:.0},"cpu_s":{cpu_seconds:.3},"events_per_cpu_s":{:.0}{count}{digest},"checkpoints":0,"rss_mb":{memory_mb:.1}{latencies}}}"#,
            self.rate() * 1e6,
            self.cpu_rate() * 1e6,
        )
    }
}

fn output(mut command: Command) -> Result<String> {
    let output = command.stderr(Stdio::inherit()).output().context("start the workload")?;
    ensure!(output.status.success(), "{command:?} ended with {}", output.status);
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}

/// The CPU time and the memory of a cluster's task managers and their executors.
pub(super) struct ClusterCpu {
    task_managers: Vec<u32>,
}

impl ClusterCpu {
    pub(super) fn of(cluster: &LocalCluster) -> Self {
        let names = cluster.layout().names().filter(|name| matches!(name, ProcessName::TaskManager(_)));
        Self { task_managers: names.filter_map(|name| cluster.pid(name)).collect() }
    }

    /// Returns the CPU time of the task managers and their executors. An executor may outlive its job's client.
    pub(super) fn seconds(&self) -> f64 {
        let ticks: u64 = self.task_managers.iter().map(|pid| family_ticks(*pid)).sum();
        ticks as f64 / rustix::param::clock_ticks_per_second() as f64
    }

    /// Calls `run` and also returns the largest executor's peak memory in megabytes.
    fn watch_memory<R>(&self, run: impl FnOnce() -> Result<R>) -> Result<(R, f64)> {
        let ended = Arc::new(AtomicBool::new(false));
        let peak = Arc::new(AtomicU64::new(0));
        let watcher = {
            let ended = Arc::clone(&ended);
            let peak = Arc::clone(&peak);
            let task_managers = self.task_managers.clone();
            std::thread::spawn(move || {
                while !ended.load(Ordering::Relaxed) {
                    let executors = task_managers.iter().flat_map(|pid| children(*pid));
                    peak.fetch_max(executors.map(peak_kilobytes).max().unwrap_or(0), Ordering::Relaxed);
                    std::thread::sleep(MEMORY_POLL);
                }
            })
        };
        let result = run();
        ended.store(true, Ordering::Relaxed);
        watcher.join().ok().context("the watcher panicked")?;
        Ok((result?, peak.load(Ordering::Relaxed) as f64 / 1000.0))
    }
}

/// Returns the user and system time of a process and its children, reaped or not.
fn family_ticks(pid: u32) -> u64 {
    loop {
        let unreaped = children(pid);
        let ticks = cpu_ticks(pid) + unreaped.iter().copied().map(cpu_ticks).sum::<u64>();
        // A child that was reaped in between would be missing from the sum.
        if children(pid) == unreaped {
            return ticks;
        }
    }
}

/// Returns the user and system time of a process and its reaped children.
fn cpu_ticks(pid: u32) -> u64 {
    let stat = process(pid).and_then(|process| process.stat().ok());
    stat.map_or(0, |stat| (stat.utime + stat.stime).saturating_add_signed(stat.cutime + stat.cstime))
}

fn children(pid: u32) -> Vec<u32> {
    let Some(threads) = process(pid).and_then(|process| process.tasks().ok()) else { return Vec::new() };
    threads.flatten().flat_map(|thread| thread.children().unwrap_or_default()).collect()
}

fn peak_kilobytes(pid: u32) -> u64 {
    process(pid).and_then(|process| process.status().ok()?.vmhwm).unwrap_or(0)
}

pub(super) fn resident_kilobytes(pid: u32) -> u64 {
    process(pid).and_then(|process| process.status().ok()?.vmrss).unwrap_or(0)
}

/// Returns `None` if the process has ended.
fn process(pid: u32) -> Option<Process> {
    Process::new(pid.cast_signed()).ok()
}
