//! Exchanges between task managers: their threads, and failures of serialization.

use std::path::Path;

use anyhow::{Context, Result};
use tidemill_cli::local_cluster::ProcessName;
use tidemill_test_servers::poll;
use tidemill_tests::cluster::{GatedJobInput, TestCluster};

use crate::JOB;

#[tokio::test]
async fn unserializable_record_error_names_type_and_channel() -> Result<()> {
    let settings = ["restart-strategy.type=none"];
    let cluster = TestCluster::start(1, 2, 1, &settings).await?;
    for (number, reason) in [("1", "odd numbers are not written"), ("2", "2 modulo 4 is not read")] {
        let arguments = ["unencodable", number, "-p", "2", "-D", settings[0]];
        let ended = cluster.submit(Path::new(JOB), &arguments).await?.wait().await?;
        assert_eq!(ended.code, Some(1));
        assert!(ended.stderr.contains(reason) && ended.stderr.contains("Unencodable"), "{}", ended.stderr);
        assert!(ended.stderr.contains("on channel e0["), "{}", ended.stderr);
        assert!(ended.stderr.contains("to \"Reader"), "{}", ended.stderr);
    }
    let [first, second] = [1, 2].map(|number| cluster.metrics(ProcessName::TaskManager(number)));
    let metrics = first.await? + &second.await?;
    for kind in ["invalid input", "data connection lost"] {
        let count = format!("tidemill_taskmanager_attempts_failed_total{{kind=\"{kind}\"}} ");
        let counted = metrics.lines().any(|line| line.strip_prefix(&count).is_some_and(|count| count != "0"));
        assert!(counted, "{count} in\n{metrics}");
    }
    Ok(())
}

/// Runs a job on that many task managers, and returns one executor's threads and sockets once all peers are connected.
async fn threads_and_sockets(cluster: &TestCluster, executors: u32) -> Result<[usize; 2]> {
    let input = GatedJobInput { count: 2_000, rate: 20_000, parallelism: executors };
    let held = cluster.submit_held(Path::new(JOB), &format!("on-{executors}"), input).await?;
    let details = cluster.until_flowing(held.job, 500).await?;
    let process = details.attempts.last().and_then(|attempt| attempt.process_id).context("an executor")?;
    let entries = |folder: &str| std::fs::read_dir(format!("/proc/{process}/{folder}")).into_iter().flatten().flatten();
    let sockets = poll("the executor has a connection to each peer", || async {
        // Column 3 of this table is the state, and column 9 the inode.
        let table = std::fs::read_to_string("/proc/net/tcp").ok()?;
        let rows = table.lines().map(|row| row.split_whitespace().collect::<Vec<_>>());
        let open: Vec<_> = rows.filter(|row| row[3] == "01").map(|row| format!("socket:[{}]", row[9])).collect();
        let targets = entries("fd").filter_map(|entry| std::fs::read_link(entry.path()).ok());
        let sockets = targets.filter(|target| open.iter().any(|open| target.as_os_str() == open.as_str())).count();
        (sockets + 1 >= executors as usize).then_some(sockets)
    })
    .await?;
    let threads = entries("task").count();
    held.release().await?;
    Ok([threads, sockets])
}

#[tokio::test]
async fn executor_threads_do_not_grow_with_peers() -> Result<()> {
    // Four peers start all network threads, even on a large machine.
    let cluster = TestCluster::start(1, 9, 1, &[]).await?;
    let [threads_with_4, sockets_with_4] = threads_and_sockets(&cluster, 5).await?;
    let [threads_with_8, sockets_with_8] = threads_and_sockets(&cluster, 9).await?;
    assert_eq!([sockets_with_4, sockets_with_8], [4, 8]);
    // One helper thread may come or go.
    assert!(threads_with_8 <= threads_with_4 + 1, "{threads_with_4} threads with 4 peers, {threads_with_8} with 8");
    Ok(())
}
