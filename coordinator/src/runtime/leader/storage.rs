//! Checkpoint storage operations requested by job masters.

use std::collections::BTreeMap;
use std::time::Duration;

use tidemill_failpoint::FailPoint;
use tidemill_model::id::{JobId, TaskManagerName};
use tidemill_model::savepoint::Savepoint;
use tidemill_storage::{CheckpointStorage, Error, JobStorage, RetryBudget};

use crate::engine::leader::{SharedFolderMarkers, StorageResponse};
use crate::engine::replicated::Garbage;

/// A request about one job's folder.
pub(super) enum StorageRequest {
    Delete(Garbage),
    List,
    Describe {
        checkpoint: Box<Savepoint>,
        marks: SharedFolderMarkers,
        /// This coordinator's name, for error messages.
        coordinator: String,
    },
}

/// Timeout for writing checkpoint metadata, which blocks the checkpoint's completion.
const DESCRIPTION_LIMIT: Duration = Duration::from_secs(60);

/// Number of lookups for a file written by another machine. A network file system may show it late.
const LOOKS: u32 = 5;
const LOOK_AGAIN: Duration = Duration::from_millis(300);

/// Performs a request and waits for its result.
pub(super) async fn answer(directory: String, job: JobId, request: StorageRequest) -> StorageResponse {
    let answered = match request {
        StorageRequest::Delete(garbage) => delete(directory, job, garbage).await,
        StorageRequest::List => list(directory, job).await,
        StorageRequest::Describe { checkpoint, marks, coordinator } => {
            return describe(directory, job, &checkpoint, &marks, &coordinator).await;
        }
    };
    answered.unwrap_or_else(|error| {
        tracing::warn!(job_id = %job, %error, "checkpoint storage failed; retrying");
        StorageResponse::Failed
    })
}

async fn delete(directory: String, job: JobId, garbage: Garbage) -> Result<StorageResponse, Error> {
    let storage = open(directory, RetryBudget::Long).await?.job(job);
    FailPoint::GarbagePreDelete.hit();
    match &garbage {
        Garbage::Files(paths) => storage.delete(paths).await?,
        Garbage::Folder => storage.delete_all().await?,
    }
    tracing::debug!(job_id = %job, %garbage, "deleted in the checkpoint storage");
    Ok(StorageResponse::Deleted(garbage))
}

async fn list(directory: String, job: JobId) -> Result<StorageResponse, Error> {
    let storage = open(directory, RetryBudget::Long).await?.job(job);
    let mut paths = storage.list_unfinished().await?;
    paths.extend(storage.list().await?.into_iter().map(|(path, _)| path));
    Ok(StorageResponse::Listed(paths))
}

/// Writes checkpoint metadata. Any error is returned in the answer and fails the checkpoint.
async fn describe(
    directory: String,
    job: JobId,
    checkpoint: &Savepoint,
    marks: &SharedFolderMarkers,
    coordinator: &str,
) -> StorageResponse {
    let describe = async {
        let storage = open(directory.clone(), RetryBudget::Long).await.map_err(|error| error.to_string())?.job(job);
        let elsewhere = unseen(&storage, &marks.unseen).await.map_err(|error| error.to_string())?;
        if !elsewhere.is_empty() {
            let all = elsewhere.len() == marks.unseen.len() && !marks.others_seen;
            return Err(other_folder(&directory, &elsewhere, all.then_some(coordinator)));
        }
        storage.describe_checkpoint(checkpoint).await.map_err(|error| error.to_string())
    };
    let too_long = || format!("writing the checkpoint's metadata took over {DESCRIPTION_LIMIT:?}");
    let outcome = tokio::time::timeout(DESCRIPTION_LIMIT, describe).await.unwrap_or_else(|_| Err(too_long()));
    StorageResponse::Described(checkpoint.checkpoint, outcome)
}

/// Returns the task managers whose files this coordinator cannot see.
async fn unseen<'a>(storage: &JobStorage, files: &'a BTreeMap<TaskManagerName, String>) -> Result<Vec<&'a str>, Error> {
    let mut unseen: Vec<(&str, &String)> = files.iter().map(|(name, path)| (name.0.as_str(), path)).collect();
    for look in 0..LOOKS {
        if look > 0 && !unseen.is_empty() {
            tokio::time::sleep(LOOK_AGAIN).await;
        }
        let mut missing = Vec::new();
        for (name, path) in unseen {
            if !storage.has(path).await? {
                missing.push((name, path));
            }
        }
        unseen = missing;
    }
    Ok(unseen.into_iter().map(|(name, _)| name).collect())
}

/// Describes which machines do not share the folder. `coordinator` is `Some` if it sees no task manager's files.
fn other_folder(directory: &str, elsewhere: &[&str], coordinator: Option<&str>) -> String {
    let names = elsewhere.join(", ");
    match (coordinator, elsewhere.len()) {
        (Some(coordinator), 1) => {
            format!(
                "{names} sees a different folder at {directory} than the leader {coordinator}; mount the same file \
                 system on both"
            )
        }
        (Some(coordinator), _) => {
            format!(
                "the leader {coordinator} sees a different folder at {directory} than {names}; mount the shared file \
                 system there"
            )
        }
        (None, 1) => format!("{names} sees a different folder at {directory}; mount the shared file system there"),
        (None, _) => format!("{names} see a different folder at {directory}; mount the shared file system there"),
    }
}

/// Timeout of the storage check at submission.
const CHECK_LIMIT: Duration = Duration::from_secs(10);

/// Checks that the directory is usable, so that a job fails at submission instead of at its first checkpoint.
pub(super) async fn check(directory: &str) -> Result<(), String> {
    let check = async { open(directory.to_owned(), RetryBudget::Short).await?.check().await };
    let checked = match tokio::time::timeout(CHECK_LIMIT, check).await {
        Ok(checked) => checked.map_err(|error| error.to_string()),
        Err(_) => Err(format!("cannot use checkpoint folder {directory:?}: no answer within {CHECK_LIMIT:?}")),
    };
    checked.map_err(|reason| match CheckpointStorage::unused_settings(directory) {
        Some(unused) => format!("{reason}; {unused}"),
        None => reason,
    })
}

/// Opens the storage on a blocking thread, because opening a local folder accesses the disk.
async fn open(directory: String, retries: RetryBudget) -> Result<CheckpointStorage, Error> {
    let opened = tokio::task::spawn_blocking(move || CheckpointStorage::open_with(&directory, retries)).await;
    opened.unwrap_or_else(|panic| std::panic::resume_unwind(panic.into_panic()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_names_the_machine_with_a_different_checkpoint_folder() {
        let told = |elsewhere: &[&str], coordinator| other_folder("/mnt/checkpoints", elsewhere, coordinator);
        assert_eq!(
            told(&["w1"], None),
            "w1 sees a different folder at /mnt/checkpoints; mount the shared file system there"
        );
        assert_eq!(
            told(&["w1", "w3"], None),
            "w1, w3 see a different folder at /mnt/checkpoints; mount the shared file system there"
        );
        assert_eq!(
            told(&["w1", "w2"], Some("c1")),
            "the leader c1 sees a different folder at /mnt/checkpoints than w1, w2; mount the shared file system there"
        );
        assert_eq!(
            told(&["w1"], Some("c1")),
            "w1 sees a different folder at /mnt/checkpoints than the leader c1; mount the same file system on both"
        );
    }
}
