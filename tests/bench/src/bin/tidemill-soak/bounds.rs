//! Samples the cluster's resources, and compares their peaks with the bounds in tests/bench/README.md.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use tidemill::job_client::JobDetails;
use tidemill_benchmarks::usage::{ProcessUsage, disk_bytes};
use tidemill_cli::local_cluster::{LocalCluster, ProcessName};

const MB: u64 = 1 << 20;

struct PeakWithLimit {
    value: u64,
    bound: u64,
}

pub(crate) struct ResourcePeaks {
    dir: PathBuf,
    executable_bytes: u64,
    by_figure: BTreeMap<String, PeakWithLimit>,
}

impl ResourcePeaks {
    pub(crate) fn new(dir: &Path, executable_bytes: u64) -> Self {
        Self { dir: dir.to_owned(), executable_bytes, by_figure: BTreeMap::new() }
    }

    /// Updates the peaks, and appends each value to `samples.csv`.
    pub(crate) fn sample(&mut self, minute: u32, cluster: &LocalCluster, job: &JobDetails) -> Result<()> {
        let mut lines = String::new();
        let mut record = |process: &str, figure: &str, value: u64, bound: u64| {
            lines += &format!("{minute},{process},{figure},{value}\n");
            let kind = process.split('-').next().unwrap_or(process);
            let peak = self.by_figure.entry(format!("{kind}: {figure}")).or_insert(PeakWithLimit { value, bound });
            peak.value = peak.value.max(value);
        };
        let mut processes = Vec::new();
        for server in (1..=3).flat_map(|number| [ProcessName::Coordinator(number), ProcessName::TaskManager(number)]) {
            let usage =
                cluster.pid(server).and_then(ProcessUsage::of).with_context(|| format!("{server} has ended"))?;
            let name = server.to_string();
            let dir = cluster.process_dir(server);
            let is_coordinator = matches!(server, ProcessName::Coordinator(_));
            let executables = disk_bytes(&dir.join(if is_coordinator { "blobs" } else { "artifacts" }));
            let rest = disk_bytes(&dir).saturating_sub(executables).div_ceil(MB);
            if is_coordinator {
                record(&name, "stored executables", executables / self.executable_bytes, 18);
            } else {
                // The cache is trimmed before each download, so the downloaded program comes on top of its limit.
                record(&name, "MB of executables", executables / MB, 200 + self.executable_bytes / MB);
            }
            record(&name, "MB of other files", rest, if is_coordinator { 256 } else { 16 });
            record(&name, "KB of log per minute", (disk_bytes(&cluster.log(server)) >> 10) / u64::from(minute), 64);
            processes.push((name, usage, if is_coordinator { 256 } else { 64 }));
        }
        let executors = job.attempts.iter().filter_map(|attempt| ProcessUsage::of(attempt.process_id?));
        processes.extend(executors.map(|usage| ("executor".to_owned(), usage, 256)));
        for (name, usage, memory_bound) in processes {
            record(&name, "MB of memory", usage.memory_bytes.div_ceil(MB), memory_bound);
            record(&name, "threads", usage.threads, 64);
            record(&name, "open files", usage.open_files, 128);
        }
        let checkpoints = self.dir.join("checkpoints");
        record("checkpoints", "MB", disk_bytes(&checkpoints).div_ceil(MB), 64);
        record("checkpoints", "jobs' folders", checkpoints.read_dir()?.count() as u64, 4);
        Ok(File::options().create(true).append(true).open(self.dir.join("samples.csv"))?.write_all(lines.as_bytes())?)
    }

    /// Prints the peaks, and fails if one exceeds its bound.
    pub(crate) fn report(&self) -> Result<()> {
        for (figure, PeakWithLimit { value, bound }) in &self.by_figure {
            println!("{figure:<40}{value:>6} of {bound}{}", if value > bound { "  EXCEEDED" } else { "" });
        }
        ensure!(self.by_figure.values().all(|peak| peak.value <= peak.bound), "a resource exceeded its bound");
        Ok(())
    }
}
