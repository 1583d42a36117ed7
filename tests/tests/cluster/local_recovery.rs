//! A subtask restarted on the same task manager restores from its local copy of the state.

use std::fs::OpenOptions;
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use tidemill_cli::local_cluster::ProcessName;
use tidemill_test_servers::poll;
use tidemill_tests::cluster::TestCluster;
use tidemill_tests::orders_cluster::{OrdersCluster, kill_process};

use crate::JOB;

/// Lists files recursively, ignoring missing folders.
pub(crate) fn files(folder: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    let mut folders = vec![folder.to_owned()];
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(folder).into_iter().flatten().flatten() {
            let path = entry.path();
            if path.is_dir() { folders.push(path) } else { files.push(path) }
        }
    }
    files
}

/// Corrupts files. Skips missing files, since obsolete checkpoints may be deleted concurrently.
fn damage(files: impl IntoIterator<Item = PathBuf>) -> Result<()> {
    for path in files {
        match OpenOptions::new().write(true).truncate(true).open(path) {
            Ok(mut file) => file.write_all(b"damaged")?,
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

#[tokio::test]
async fn recovery_uses_local_state_unless_damaged() -> Result<()> {
    let cluster = TestCluster::start(1, 1, 2, &["execution.state-recovery.from-local=true"]).await?;
    let orders = OrdersCluster::new(cluster, JOB, 100_000)?.at("1000");
    let submitted = orders.submit("out", 2, &["execution.checkpointing.interval=1 s"]).await?;
    let job = submitted.job;
    let remote = PathBuf::from(orders.text("checkpoints")?).join(job.to_string());
    let own = orders.cluster.processes.process_dir(ProcessName::TaskManager(1));
    let copies = || -> Vec<PathBuf> {
        files(&own).into_iter().filter(|file| file.components().any(|part| part.as_os_str() == "state")).collect()
    };
    // Small state is stored inline in the metadata.
    let kept = || async { (!copies().is_empty() && !files(&remote).is_empty()).then_some(()) };
    poll("state is kept in files", kept).await?;
    let before = orders.until_checkpoint(job, None).await?;
    let before = orders.until_checkpoint(job, before.latest_checkpoint).await?;
    // Force a restore from the local copies.
    damage(files(&remote))?;
    kill_process(before.attempts[0].process_id.context("an executor")?)?;
    let restored = orders.until_checkpoint(job, before.latest_checkpoint).await?;
    ensure!(restored.restored_checkpoint >= before.latest_checkpoint && restored.restarts == 1, "{restored:?}");
    // Force a restore from the checkpoint storage.
    damage(copies())?;
    kill_process(restored.attempts[0].process_id.context("an executor")?)?;
    let again = orders.until_checkpoint(job, restored.latest_checkpoint).await?;
    ensure!(again.restored_checkpoint >= restored.latest_checkpoint && again.restarts == 2, "{again:?}");
    ensure!(copies().len() <= 4, "older copies are gone: {:?}", copies());
    orders.release()?;
    orders.check_result(submitted, "out").await?;
    poll("no copy is left", || async { copies().is_empty().then_some(()) }).await
}
