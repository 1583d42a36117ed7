//! The record of a job's end in its folder, and the checkpoint from which another job goes on.

use tidemill_model::id::{CheckpointId, JobId};
use tidemill_model::savepoint::{ENDED, EndRecord, METADATA};

use super::description::described_checkpoints;
use super::{Error, JobStorage};

impl JobStorage {
    pub async fn record_end(&self, end: EndRecord) -> Result<(), Error> {
        self.write_whole(ENDED, end.to_text().into()).await
    }

    /// Returns `None` if the job has not ended, has ended under release 0.5.0 or earlier, or has left nothing.
    pub async fn recorded_end(&self) -> Result<Option<EndRecord>, Error> {
        let Some(text) = self.read_note(ENDED).await? else { return Ok(None) };
        let damaged =
            || Error::Metadata { file: self.name(ENDED), reason: "the file is damaged; delete it".to_owned() };
        EndRecord::from_text(&text).map(Some).ok_or_else(damaged)
    }

    /// Returns the newest checkpoint of the job whose folder this is. Returns `None` for any other folder, and for one that
    /// is a savepoint itself.
    ///
    /// A damaged checkpoint counts too, because a start from an older one would repeat output.
    pub async fn newest_checkpoint(&self) -> Result<Option<CheckpointId>, Error> {
        let name = self.url().trim_end_matches('/').rsplit('/').next().unwrap_or_default();
        if name.parse::<JobId>().is_err() || self.has(METADATA).await? {
            return Ok(None);
        }
        if let Some(end) = self.recorded_end().await? {
            return Ok(Some(end.checkpoint));
        }
        let files = self.list().await?;
        Ok(described_checkpoints(files.iter().map(|(path, _)| path)).pop())
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use tidemill_model::savepoint::Ending;

    use super::*;
    use crate::CheckpointStorage;

    #[tokio::test]
    async fn newest_checkpoint_is_the_recorded_or_the_last_described_one() {
        let root = tempfile::tempdir().unwrap();
        let folder = root.path().join("0190f3a1b2c37d4e8f00112233445566");
        for file in ["9/_metadata", "27/_metadata", "28/_metadata", "29/state"] {
            fs::create_dir_all(folder.join(file).parent().unwrap()).unwrap();
            fs::write(folder.join(file), "").unwrap();
        }
        let open =
            |path: &str| CheckpointStorage::open_savepoint(&format!("{}{path}", folder.display())).unwrap().folder();
        assert_eq!(open("/").newest_checkpoint().await.unwrap(), Some(CheckpointId(28)));
        assert_eq!(open("/28").newest_checkpoint().await.unwrap(), None);

        let end = EndRecord { ending: Ending::Canceled, checkpoint: CheckpointId(27) };
        open("").record_end(end).await.unwrap();
        assert_eq!(fs::read_to_string(folder.join(ENDED)).unwrap(), "CANCELED 27\n");
        assert_eq!(open("").recorded_end().await.unwrap(), Some(end));
        assert_eq!(open("").newest_checkpoint().await.unwrap(), Some(CheckpointId(27)));

        fs::write(folder.join(ENDED), "CANCELED").unwrap();
        assert!(open("").newest_checkpoint().await.unwrap_err().to_string().contains("damaged"));
        fs::write(folder.join(METADATA), "").unwrap();
        assert_eq!(open("").newest_checkpoint().await.unwrap(), None);
    }
}
