//! Measures a run, and prints it as one line of JSON.

use std::fmt::{Display, Write};
use std::process::ExitCode;
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};
use tidemill::{Environment, JobExecutionResult};

use crate::digest::Digest;

/// A run that is being measured.
#[derive(Debug)]
pub struct Report {
    workload: String,
    started: Duration,
    cpu_before: Duration,
    /// Further members of the JSON object, each behind a comma.
    members: String,
}

impl Report {
    /// Starts the clocks.
    pub fn start(workload: &str) -> Self {
        let cpu_before = read(ClockId::ProcessCPUTime);
        Self { workload: workload.to_owned(), started: monotonic(), cpu_before, members: String::new() }
    }

    /// Adds a member whose value is JSON.
    pub fn add(&mut self, name: &str, value: impl Display) {
        // Writing to a string cannot fail.
        let _ = write!(self.members, r#","{name}":{value}"#);
    }

    /// Prints the run of a Tidemill job.
    pub fn print_job(mut self, env: &Environment, events: u64, result: &JobExecutionResult) {
        if let Some(digest) = Digest::of_job(result) {
            self.add_digest(digest);
        }
        self.add_usage(events, !is_on_a_cluster());
        self.print("tidemill", u64::from(env.parallelism()), events, result.net_runtime());
    }

    /// Prints the run of a program that Tidemill is compared with.
    pub fn print_peer(mut self, engine: &str, threads: u64, events: u64, digest: Digest) {
        self.add_digest(digest);
        self.add("checkpoints", 0);
        self.add_usage(events, true);
        self.print(engine, threads, events, monotonic() - self.started);
    }

    fn add_digest(&mut self, digest: Digest) {
        self.add("count", digest.count);
        self.add("digest", format!(r#""{:016x}""#, digest.sum));
    }

    /// Adds this process's CPU time and memory, or nulls if other processes did the work.
    fn add_usage(&mut self, events: u64, is_local: bool) {
        let cpu = (read(ClockId::ProcessCPUTime) - self.cpu_before).as_secs_f64();
        let figures = [
            ("cpu_s", format!("{cpu:.6}")),
            ("events_per_cpu_s", format!("{:.0}", events as f64 / cpu)),
            ("rss_mb", format!("{:.1}", peak_megabytes())),
        ];
        for (name, figure) in figures {
            self.add(name, if is_local { &figure } else { "null" });
        }
    }

    fn print(&self, engine: &str, parallelism: u64, events: u64, time: Duration) {
        let Self { workload, members, .. } = self;
        let seconds = time.as_secs_f64();
        // A job's time is known to the millisecond, and JSON has no infinity.
        let rate = events as f64 / seconds.max(0.001);
        println!(
            r#"{{"workload":"{workload}","engine":"{engine}","n":{events},"p":{parallelism},"seconds":{seconds:.3},"events_per_s":{rate:.0}{members}}}"#
        );
    }
}

/// Prints an error, and returns the program's exit code.
pub fn exit_code(result: Result<(), impl Display>) -> ExitCode {
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

/// Reads a clock that all processes of the machine share.
pub fn monotonic() -> Duration {
    read(ClockId::Monotonic)
}

fn read(clock: ClockId) -> Duration {
    Duration::try_from(clock_gettime(clock)).unwrap_or_default()
}

fn peak_megabytes() -> f64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let kilobytes: u32 = peak.and_then(|line| line.split_whitespace().next()?.parse().ok()).unwrap_or(0);
    f64::from(kilobytes) / 1000.0
}

fn is_on_a_cluster() -> bool {
    std::env::args().any(|argument| argument.starts_with("--coordinators"))
        || std::env::var_os("TIDEMILL_COORDINATORS").is_some()
}
