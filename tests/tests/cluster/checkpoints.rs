//! Kills executors, task managers and leaders at seeded times. A stateful job's transactional output must not change.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tidemill::job_client::JobDetails;
use tidemill_model::id::{CheckpointId, JobId};
use tidemill_tests::cluster::{TestCluster, sorted_lines};
use tidemill_tests::orders;
use tidemill_tests::orders_cluster::{OrdersCluster, kill_process};

use crate::JOB;

/// Number of kills. Exceeds `RESTORES` because killing only the leader causes no restore.
const KILLS: usize = 26;

/// Minimum number of distinct restored checkpoints.
const RESTORES: usize = 20;

/// RocksDB with so little memory that most state is on disk.
const ON_DISK: &[&str] = &["state.backend.type=rocksdb", "state.backend.rocksdb.memory.fixed-per-slot=1 mb"];

const KILLS_AT_LEAST_ONCE: usize = 5;

const KILLS_UNALIGNED: usize = 8;

const RESTORES_UNALIGNED: usize = 5;

/// Parallelism of each successive job in the rescaling test.
const RESCALED: [u32; 3] = [4, 1, 3];

/// Kills per parallelism.
const KILLS_RESCALED: usize = 4;

/// Minimum number of restores over all parallelisms.
const RESTORES_RESCALED: usize = 6;

/// Pace with a slow sink, which keeps channels full.
const SLOW_RESULTS: &str = "20,20,200";

/// Pace that delays one subtask's barriers while the other subtasks send many records.
const UNEVEN: &str = "100000,100";

/// One task manager more than the job needs.
const TASK_MANAGERS: u32 = 3;

/// Seed for the timing and victims of kills.
const SEED: u64 = 5;

#[derive(Debug, Clone, Copy)]
enum Victim {
    Executor,
    TaskManager,
    Leader,
    LeaderAndTaskManager,
}

impl Victim {
    fn choose(random: &mut StdRng) -> Self {
        match random.random_range(0..10) {
            0..4 => Self::Executor,
            4..7 => Self::TaskManager,
            7..8 => Self::Leader,
            _ => Self::LeaderAndTaskManager,
        }
    }
}

struct KillTestCluster {
    orders: OrdersCluster,
    random: StdRng,
}

impl KillTestCluster {
    async fn start(lines: u64) -> Result<Self> {
        let cluster = TestCluster::start(3, TASK_MANAGERS, 2, &[]).await?;
        let orders = OrdersCluster::new(cluster, JOB, lines)?;
        Ok(Self { orders, random: StdRng::seed_from_u64(SEED) })
    }

    /// Kills random victims, waiting for a new checkpoint after each kill. Returns the restored checkpoints.
    async fn kill_again_and_again(&mut self, job: JobId, kills: usize) -> Result<BTreeSet<CheckpointId>> {
        let mut restored = BTreeSet::new();
        let mut latest = None;
        for kill in 0..=kills {
            let details = self.orders.until_checkpoint(job, latest).await?;
            restored.extend(details.restored_checkpoint);
            latest = details.latest_checkpoint;
            if kill < kills {
                // The sleep only randomizes the time of the kill.
                tidemill_test_servers::pace(Duration::from_millis(self.random.random_range(0..150))).await;
                let victim = Victim::choose(&mut self.random);
                println!("kill {victim:?} at checkpoint {latest:?}");
                self.kill(&details, victim).await?;
            }
        }
        Ok(restored)
    }

    async fn kill(&mut self, details: &JobDetails, victim: Victim) -> Result<()> {
        let executors: BTreeSet<u32> = details.attempts.iter().filter_map(|attempt| attempt.process_id).collect();
        let hosts: BTreeSet<_> = details.attempts.iter().filter_map(|attempt| attempt.task_manager.clone()).collect();
        let pick = |random: &mut StdRng, count: usize| random.random_range(0..count.max(1));
        let host = |random: &mut StdRng| {
            let name = hosts.iter().nth(pick(random, hosts.len())).context("a task manager")?;
            self.orders.cluster.task_manager(name)
        };
        let mut victims = Vec::new();
        match victim {
            Victim::Executor => {
                let index = pick(&mut self.random, executors.len());
                kill_process(*executors.iter().nth(index).context("an executor")?)?;
            }
            Victim::TaskManager => victims.push(host(&mut self.random)?),
            Victim::Leader => victims.push(self.orders.cluster.leader().await?),
            Victim::LeaderAndTaskManager => {
                victims.push(self.orders.cluster.leader().await?);
                victims.push(host(&mut self.random)?);
            }
        }
        let processes = &mut self.orders.cluster.processes;
        for name in &victims {
            processes.kill(*name).await?;
        }
        for name in victims {
            processes.start_process(name).await?;
        }
        Ok(())
    }
}

#[tokio::test]
async fn savepoint_restores_across_parallelism_and_backends() -> Result<()> {
    let cluster = TestCluster::start(1, 2, 2, &[]).await?;
    let lines = 60_000;
    let orders = OrdersCluster::new(cluster, JOB, lines)?;
    let client = orders.cluster.client();
    let mut savepoint: Option<String> = None;
    for (number, (parallelism, backend)) in [(2, &[][..]), (4, ON_DISK), (1, &[])].into_iter().enumerate() {
        let output = format!("out-{number}");
        let from = savepoint.iter().map(|path| format!("execution.state-recovery.path={path}")).collect::<Vec<_>>();
        let from: Vec<&str> = from.iter().map(String::as_str).chain(backend.iter().copied()).collect();
        let submitted = orders.submit(&output, parallelism, &from).await?;
        let job = submitted.job;
        let path = orders.text(&format!("savepoint-{number}"))?;
        if parallelism == 1 {
            orders.release()?;
            let ended = submitted.wait().await?;
            ensure!(ended.code == Some(0), "{}", ended.stderr);
            continue;
        }
        orders.until_checkpoint(job, None).await?;
        let taken = if parallelism == 2 {
            let taken = client.take_savepoint(job, &path).await?;
            client.cancel_job(job).await?;
            orders.cluster.until_job(job, "the job has ended", |details| details.status.is_terminal()).await?;
            taken
        } else {
            client.suspend_job(job, None).await?
        };
        savepoint = Some(taken.path);
    }
    let mut last = sorted_lines(Path::new(&orders.text("out-1")?))?;
    last.extend(sorted_lines(Path::new(&orders.text("out-2")?))?);
    let expected = orders::expected(lines);
    // The last two jobs together must match one job restored from the first savepoint. Each window fires once, and
    // counts run to their totals without gaps.
    let mut windows: Vec<&str> = last
        .iter()
        .filter(|line| line.starts_with("window "))
        .filter_map(|line| Some(line.rsplit_once(' ')?.0))
        .collect();
    windows.sort_unstable();
    ensure!(windows.windows(2).all(|pair| pair[0] != pair[1]), "no window fires twice");
    ensure!(
        last.iter().all(|line| !line.starts_with("window ") || expected.contains(line)),
        "no window lacks a record"
    );
    let mut found = counts_by_key(&last);
    for (key, expected) in counts_by_key(&expected) {
        let count = expected.len();
        let mut counts = found.remove(key).unwrap_or_default();
        counts.sort_unstable();
        ensure!(counts.last() == Some(&count), "count {key} ends at {count}");
        let first = counts.first().copied().unwrap_or_default();
        ensure!(counts.iter().copied().eq(first..=count), "count {key} has no gap from {first} to {count}");
    }
    Ok(())
}

/// Returns the numbers in the lines `count KEY NUMBER`.
fn counts_by_key(lines: &[String]) -> BTreeMap<&str, Vec<usize>> {
    let mut counts: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
    for (key, number) in lines.iter().filter_map(|line| line.strip_prefix("count ")?.split_once(' ')) {
        counts.entry(key).or_default().extend(number.parse::<usize>());
    }
    counts
}

async fn killed_at_any_moment(parallelism: u32, settings: &[&str], (kills, restores): (usize, usize)) -> Result<()> {
    let mut killer = KillTestCluster::start(200_000).await?;
    let submitted = killer.orders.submit("out", parallelism, settings).await?;
    let mut restored = killer.kill_again_and_again(submitted.job, kills).await?;
    // On a slow machine, a checkpoint may complete before the leader notices a kill. Two kills then share a restore.
    for _ in 0..kills {
        if restored.len() < restores {
            restored.extend(killer.kill_again_and_again(submitted.job, 2).await?);
        }
    }
    killer.orders.release()?;
    killer.orders.check_result(submitted, "out").await?;
    ensure!(restored.len() >= restores, "only {} restores", restored.len());
    Ok(())
}

#[tokio::test]
async fn random_kills_keep_output_exactly_once() -> Result<()> {
    killed_at_any_moment(4, &[], (KILLS, RESTORES)).await
}

#[tokio::test]
async fn random_kills_keep_rocksdb_output_exactly_once() -> Result<()> {
    killed_at_any_moment(4, ON_DISK, (KILLS, RESTORES)).await
}

#[tokio::test]
async fn random_kills_keep_exactly_once_at_parallelism_1() -> Result<()> {
    killed_at_any_moment(1, &[], (KILLS, RESTORES)).await
}

/// Each job resumes from its predecessor's savepoint. Their combined output must match one uninterrupted job.
#[tokio::test]
async fn random_kills_with_rescaling_keep_output_exactly_once() -> Result<()> {
    let lines = 200_000;
    let mut killer = KillTestCluster::start(lines).await?;
    let client = killer.orders.cluster.client();
    let mut restored = 0;
    let mut from = Vec::new();
    let mut written = Vec::new();
    for (number, parallelism) in RESCALED.into_iter().enumerate() {
        let output = format!("out-{number}");
        let settings = from.iter().map(String::as_str).collect::<Vec<_>>();
        let submitted = killer.orders.submit(&output, parallelism, &settings).await?;
        restored += killer.kill_again_and_again(submitted.job, KILLS_RESCALED).await?.len();
        if number + 1 == RESCALED.len() {
            killer.orders.release()?;
            let ended = submitted.wait().await?;
            ensure!(ended.code == Some(0), "{}", ended.stderr);
        } else {
            let taken = client.suspend_job(submitted.job, Some(&killer.orders.text(&format!("to-{number}"))?)).await?;
            from = vec![format!("execution.state-recovery.path={}", taken.path)];
        }
        let lines = sorted_lines(Path::new(&killer.orders.text(&output)?))?;
        println!("{} lines with parallelism {parallelism}", lines.len());
        ensure!(!lines.is_empty(), "each has written something");
        written.extend(lines);
    }
    orders::check(&written, lines)?;
    ensure!(restored >= RESTORES_RESCALED, "only {restored} restores");
    Ok(())
}

/// Runs the kill test with unaligned checkpoints under back-pressure.
async fn killed_with_full_channels(parallelism: u32) -> Result<()> {
    let mut killer = KillTestCluster::start(400_000).await?;
    killer.orders = killer.orders.at(SLOW_RESULTS);
    let unaligned =
        ["execution.checkpointing.unaligned.enabled=true", "execution.checkpointing.aligned-checkpoint-timeout=0 ms"];
    let submitted = killer.orders.submit("out", parallelism, &unaligned).await?;
    let restored = killer.kill_again_and_again(submitted.job, KILLS_UNALIGNED).await?;
    killer.orders.release()?;
    killer.orders.check_result(submitted, "out").await?;
    ensure!(restored.len() >= RESTORES_UNALIGNED, "only {} restores", restored.len());
    Ok(())
}

#[tokio::test]
async fn random_kills_with_full_channels_keep_output_exactly_once() -> Result<()> {
    killed_with_full_channels(4).await
}

#[tokio::test]
async fn kills_with_full_channels_keep_exactly_once_at_parallelism_1() -> Result<()> {
    killed_with_full_channels(1).await
}

/// Groups the output's counts by key, and its sums by key and window.
fn numbers(lines: &[String]) -> Result<BTreeMap<&str, BTreeSet<u64>>> {
    let mut numbers = BTreeMap::<&str, BTreeSet<u64>>::new();
    for line in lines {
        let (of, number) = line.rsplit_once(' ').context("a line")?;
        numbers.entry(of).or_default().insert(number.parse()?);
    }
    Ok(numbers)
}

#[tokio::test]
async fn random_kills_lose_no_records_in_at_least_once_mode() -> Result<()> {
    let lines = 800_000;
    let mut killer = KillTestCluster::start(lines).await?;
    killer.orders = killer.orders.at(UNEVEN);
    let submitted = killer.orders.submit("out", 4, &["execution.checkpointing.mode=at-least-once"]).await?;
    killer.kill_again_and_again(submitted.job, KILLS_AT_LEAST_ONCE).await?;
    killer.orders.release()?;
    let ended = submitted.wait().await?;
    ensure!(ended.code == Some(0), "{}", ended.stderr);
    let output = sorted_lines(Path::new(&killer.orders.text("out")?))?;
    let expected = orders::expected(lines);
    let numbers_once = numbers(&expected)?;
    let numbers = numbers(&output)?;
    for (of, once) in numbers_once {
        let found = numbers.get(of).with_context(|| format!("{of}: all records are lost"))?;
        let whole = if of.starts_with("count ") { found.is_superset(&once) } else { found.last() >= once.last() };
        ensure!(whole, "{of}: a record is lost");
    }
    // Duplicates depend on timing here. The executor's tests check them with controlled barriers.
    Ok(())
}
