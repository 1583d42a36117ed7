//! Records each job's key beside its checkpoints. A cluster that was restored from an older backup lacks that key, and
//! would otherwise run the job again from its beginning.
//!
//! ```text
//! <checkpoint folder>/.tidemill-keys/<SHA-256 of the key>    "<cluster id> <job id>"
//! ```

use std::time::Duration;

use bytes::Bytes;
use sha2::{Digest, Sha256};
use tidemill_model::id::{ClusterId, JobId};
use tidemill_startup::block_on_disk;
use tidemill_storage::{CheckpointStorage, Error, RetryBudget};

const FOLDER: &str = ".tidemill-keys";
const TIME_LIMIT: Duration = Duration::from_secs(10);

/// Records the key for `job`, unless another cluster has used it. An error is the reason for the caller.
pub(super) async fn claim(directory: &str, key: &str, cluster: ClusterId, job: JobId) -> Result<(), String> {
    let name: String = Sha256::digest(key).iter().map(|byte| format!("{byte:02x}")).collect();
    let claim = async {
        let records = block_on_disk(|| CheckpointStorage::open_with(directory, RetryBudget::Short))?.subfolder(FOLDER);
        let record = match records.read_whole(&name).await {
            Err(Error::Missing { .. }) => Bytes::new(),
            record => record?,
        };
        if let Some((owner, earlier)) = String::from_utf8_lossy(&record).split_once(' ')
            && owner != cluster.to_string()
        {
            return Ok(Some(earlier.to_owned()));
        }
        let mut writer = records.create(&name).await?;
        writer.write(Bytes::from(format!("{cluster} {job}"))).await?;
        writer.finish().await?;
        Ok::<_, Error>(None)
    };
    match tokio::time::timeout(TIME_LIMIT, claim).await {
        Ok(Ok(None)) => Ok(()),
        Ok(Ok(Some(earlier))) => Err(format!(
            "the key {key:?} started job {earlier} on another cluster, or before a restore; use a new key, with \
             --from-savepoint and that job's newest checkpoint in {directory}/{earlier}, or to repeat its output, \
             delete {directory}/{FOLDER}/{name}"
        )),
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => Err(format!("cannot use checkpoint folder {directory:?}: no answer within {TIME_LIMIT:?}")),
    }
}
