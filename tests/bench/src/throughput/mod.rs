//! The throughput and latency benchmark. Each form of each workload runs in a separate process.

mod orders;
mod run;
mod table;
mod workload;

use std::fs::File;
use std::io::BufWriter;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use sha2::{Digest, Sha256};
use tidemill_cli::local_cluster::{LocalCluster, LocalClusterSpec, Programs};

use run::{ClusterCpu, RunMeasurements};
pub use workload::WORKLOADS;
use workload::{RunMode, Workload};

/// Forms that are slow, or compared with no goal.
const RUN_ONCE: [RunMode; 3] = [RunMode::Cluster, RunMode::TlsCluster, RunMode::Flink];

/// Settings of a benchmark run.
#[derive(Debug, Clone)]
pub struct ThroughputBench {
    /// Folder for input, output and cluster data. Later runs reuse the input. `peers/` holds the foreign programs.
    pub dir: PathBuf,
    /// The folder of the built binaries and `examples/`.
    pub bin_dir: PathBuf,
    pub workloads: Vec<String>,
    /// Whether W2 and W5 use fewer events.
    pub small: bool,
    /// Size of W1's input text.
    pub bytes: u64,
    /// Duration of W6, excluding warm-up.
    pub seconds: u64,
    /// Number of runs of each form. The table shows the median.
    pub repetitions: usize,
    /// The factor for each number of events.
    pub scale: u64,
}

impl ThroughputBench {
    /// Runs everything, and prints each run's line of JSON and the table.
    pub async fn run(&self) -> Result<()> {
        std::fs::create_dir_all(&self.dir)?;
        let mut runs = Vec::new();
        let mut memory = Vec::new();
        for name in &self.workloads {
            let workload = Workload::named(name, self.small)?;
            let workload = Workload { events: workload.events * self.scale, ..workload };
            // The excluded workloads are slow, or spend their time generating events.
            let is_repeated = !matches!(workload.name, "w1" | "w6") && !name.starts_with('q');
            let mut all = Vec::new();
            for repetition in 0..if is_repeated { self.repetitions } else { 1 } {
                for &form in workload.forms {
                    let run = match form.task_managers() {
                        _ if repetition > 0 && RUN_ONCE.contains(&form) => continue,
                        Some(task_managers) => self.on_a_cluster(workload, form, task_managers).await?,
                        None => self.alone(workload, form)?,
                    };
                    self.keep(&mut all, RunMeasurements { workload: name.clone(), ..run })?;
                }
            }
            runs.extend(all.iter().take(workload.forms.len()).map(|first| first.median_among(&all)));
            if let Some(events) = workload.events_held {
                let held = Workload { events, ..workload };
                memory.push((
                    workload.name,
                    self.bytes_per_result(held, RunMode::Loop)?,
                    self.bytes_per_result(held, RunMode::EarlyWatermarks)?,
                ));
            }
        }
        println!("\n{}\n{}", table::table(&runs), table::memory(&memory));
        Ok(())
    }

    /// Checks that Tidemill and its peers compute the same results for each workload.
    pub fn compare_results(&self, events: u64) -> Result<()> {
        for name in &self.workloads {
            let workload = Workload { events, ..Workload::named(name, self.small)? };
            let mut runs = Vec::new();
            for &form in workload.forms.iter().filter(|form| form.task_managers().is_none() && !form.is_foreign()) {
                self.keep(&mut runs, self.alone(workload, form)?)?;
            }
            ensure!(runs.len() > 1 && runs[0].count > Some(0), "{name} has no results to compare");
        }
        Ok(())
    }

    fn alone(&self, workload: Workload<'_>, form: RunMode) -> Result<RunMeasurements> {
        RunMeasurements::alone(form.engine(), self.command(workload, form)?)
    }

    /// Measures peak memory per result, with a short run as baseline. All results stay in memory until the end.
    fn bytes_per_result(&self, workload: Workload<'_>, form: RunMode) -> Result<f64> {
        let measure = |events: u64| -> Result<(f64, f64)> {
            let mut command = self.command(Workload { events, ..workload }, form)?;
            command.args(["--within", "3600000"]);
            let run = RunMeasurements::alone(form.engine(), command)?;
            Ok((run.memory_mb * 1_024_000.0, run.count.context("the count of results")? as f64))
        };
        let (short_bytes, short_count) = measure(1_000)?;
        let (bytes, count) = measure(workload.events)?;
        Ok((bytes - short_bytes) / (count - short_count))
    }

    /// Checks a run against the earlier ones of its workload, and adds it to them.
    fn keep(&self, runs: &mut Vec<RunMeasurements>, mut run: RunMeasurements) -> Result<()> {
        if run.workload == "w1" {
            run.digest = Some(self.counts_digest()?);
        }
        println!("{}", run.json());
        if let Some(other) = runs.first() {
            let agree = other.digest == run.digest && other.count == run.count;
            ensure!(agree, "{}: {} and {} have different results", run.workload, other.form, run.form);
        }
        if let Some((count, digest)) = table::expected(&run.workload, run.events) {
            ensure!(run.count == Some(count), "{} {}: count {:?}, not {count}", run.form, run.workload, run.count);
            ensure!(
                run.digest.as_deref() == Some(digest),
                "{} {}: digest {:?}, not {digest}",
                run.form,
                run.workload,
                run.digest
            );
        }
        runs.push(run);
        Ok(())
    }

    /// Computes `cat parts | sort | sha256sum` for the latest word count.
    fn counts_digest(&self) -> Result<String> {
        let output = self.dir.join("counts");
        let mut parts = vec![output.clone()];
        if output.is_dir() {
            parts = std::fs::read_dir(&output)?.map(|entry| Ok(entry?.path())).collect::<Result<_>>()?;
        }
        let texts: Vec<String> = parts.iter().map(std::fs::read_to_string).collect::<std::io::Result<_>>()?;
        let mut lines: Vec<&str> = texts.iter().flat_map(|text| text.lines()).collect();
        lines.sort_unstable();
        let mut hasher = Sha256::new();
        for line in lines {
            hasher.update(line.as_bytes());
            hasher.update(b"\n");
        }
        Ok(hex::encode(hasher.finalize()))
    }

    fn command(&self, workload: Workload<'_>, form: RunMode) -> Result<Command> {
        let (program, arguments) = workload.program(form);
        let folder = if form.is_foreign() { self.dir.join("peers") } else { self.bin_dir.join("examples") };
        let mut command = Command::new(folder.join(program));
        command.args(arguments).args(form.parallelism().iter().flat_map(|count| ["-p".to_owned(), count.to_string()]));
        if workload.reads_orders() {
            command.arg("--input").arg(self.orders(workload)?);
        }
        if matches!(form, RunMode::Checkpointed | RunMode::CheckpointedCluster) {
            let checkpoints = self.dir.join("checkpoints");
            remove(&checkpoints)?;
            command.args(["-D", "execution.runtime-mode=streaming", "-D", "execution.checkpointing.interval=1 s"]);
            command.arg("-D").arg(format!("execution.checkpointing.dir={}", checkpoints.display()));
        }
        match workload.name {
            "w1" => {
                let output = self.dir.join("counts");
                remove(&output)?;
                command.arg("--input").arg(self.text()?).arg("--output").arg(output);
            }
            "w12-cold" => {
                command.args(["--n", &workload.events.to_string(), "--keys", &(workload.events / 6 * 5).to_string()]);
            }
            "w6" => {
                command.args(["--seconds", &self.seconds.to_string()]);
            }
            _ => {
                command.args(["--n", &workload.events.to_string()]);
            }
        }
        Ok(command)
    }

    /// Returns the path of the orders, generating them if they are missing.
    fn orders(&self, workload: Workload<'_>) -> Result<PathBuf> {
        let path = self.dir.join(format!("orders-{}.{}", workload.events, workload.name));
        if !path.exists() {
            let partial = path.with_extension("partial");
            if workload.name == "parquet" {
                let mut command = Command::new(self.bin_dir.join("examples/parquet_orders"));
                command.args(["write", "--n", &workload.events.to_string(), "--input"]).arg(&partial);
                let status = command.status().context("start parquet_orders")?;
                ensure!(status.success(), "parquet_orders ended with {status}");
            } else {
                orders::write(&mut BufWriter::new(File::create(&partial)?), workload.name == "csv", workload.events)?;
            }
            std::fs::rename(partial, &path)?;
        }
        Ok(path)
    }

    /// Returns the path of W1's input text, generating the text if it is missing.
    fn text(&self) -> Result<PathBuf> {
        let text = self.dir.join(format!("text-{}.txt", self.bytes));
        if !text.exists() {
            let partial = text.with_extension("partial");
            let mut command = Command::new(self.bin_dir.join("examples/generate_text"));
            let status = command.arg(self.bytes.to_string()).arg(&partial).status().context("start generate_text")?;
            ensure!(status.success(), "generate_text ended with {status}");
            std::fs::rename(partial, &text)?;
        }
        Ok(text)
    }

    /// Runs the workload on three coordinators, and task managers that have just enough slots.
    async fn on_a_cluster(&self, workload: Workload<'_>, form: RunMode, task_managers: u32) -> Result<RunMeasurements> {
        let dir = self.dir.join("cluster");
        remove(&dir)?;
        let spec = LocalClusterSpec {
            dir,
            coordinators: Some(3),
            task_managers: Some(task_managers),
            slots: form.parallelism().map(|parallelism| parallelism / task_managers),
            settings: Vec::new(),
            programs: Programs::find()?,
            kill_on_drop: true,
        };
        let mut cluster =
            LocalCluster::start(if form == RunMode::TlsCluster { spec.with_tls()? } else { spec }).await?;
        if self.workloads.first().is_some_and(|first| first == workload.name) {
            for name in cluster.layout().names() {
                let memory = cluster.pid(name).map_or(0, run::resident_kilobytes);
                println!("idle {name}: {:.1} MB resident", memory as f64 / 1000.0);
            }
        }
        let cpu = ClusterCpu::of(&cluster);
        let mut command = self.command(workload, form)?;
        command.arg("--coordinators").arg(cluster.addresses().join(","));
        let run = RunMeasurements::on_cluster(form.engine(), command, &cpu);
        cluster.stop().await?;
        run
    }
}

fn remove(path: &Path) -> Result<()> {
    let removed = if path.is_file() { std::fs::remove_file(path) } else { std::fs::remove_dir_all(path) };
    match removed {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(error).with_context(|| format!("remove {}", path.display()))
        }
        Ok(()) | Err(_) => Ok(()),
    }
}
