//! The sink: records stay staged until they are many or old, and then become whole files.
//!
//! A staged record is its folder and its value in MessagePack with field names. Checkpoints and savepoints store it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use object_store::path::Path;
use serde::de::IgnoredAny;
use tidemill::{Data, Gathering, MarkedSink, UserError, permanent};

use crate::Location;
use crate::format::WriteFormat;
use crate::journal::Journal;

type ChooseFolder<T> = Arc<dyn Fn(&T, i64) -> Result<String, UserError> + Send + Sync>;

/// Adds files to a folder. Pass it to `sink_with_marks`, which writes each record exactly once.
#[derive(Clone)]
#[must_use]
pub struct FolderSink<T, F> {
    location: Location,
    format: F,
    folder: ChooseFolder<T>,
    gathering: Gathering,
    is_checked: bool,
    /// `None` until a name is taken over.
    journal: Option<Journal>,
}

impl<T: Data, F: WriteFormat<T>> FolderSink<T, F> {
    /// Writes files of this format into the folder, which is created if it is missing.
    pub fn new(location: impl Into<Location>, format: F) -> Self {
        Self {
            location: location.into(),
            format,
            folder: Arc::new(|_, _| Ok(String::new())),
            gathering: Gathering { bytes: 128 * 1024 * 1024, age: Duration::from_secs(60) },
            is_checked: false,
            journal: None,
        }
    }

    /// Writes once a sub-task has staged so many bytes, or its oldest record has waited so long.
    ///
    /// The defaults are 128 MiB and one minute. Compression makes files much smaller than their staged records.
    pub fn rolling(self, bytes: usize, age: Duration) -> Self {
        Self { gathering: Gathering { bytes, age }, ..self }
    }

    /// Chooses a relative folder, such as `country=de/shop=7`, from each record and its event time.
    pub fn folder(self, folder: impl Fn(&T, i64) -> String + Send + Sync + 'static) -> Self {
        let checked = move |record: &T, time| {
            let name = folder(record, time);
            if Path::parse(&name).is_err()
                || name.split('/').any(|part| part.starts_with(['.', '_']) || part.len() > 255)
            {
                let advice = "use parts of 1 to 255 printable bytes that begin with neither a dot nor an underscore";
                return Err(permanent(format!("FolderSink::folder chose {name:?}; {advice}")));
            }
            Ok(name)
        };
        Self { folder: Arc::new(checked), ..self }
    }

    /// Puts each record into a folder like `date=2026-03-01`, by its event time in UTC.
    pub fn folder_by_date(self) -> Self {
        let date = |_: &T, time| match chrono::DateTime::from_timestamp_millis(time) {
            Some(time) => Ok(format!("date={}", time.date_naive())),
            None => Err(permanent("a record has no date; assign event times, or use FolderSink::folder")),
        };
        Self { folder: Arc::new(date), ..self }
    }

    fn unavailable(&self, error: &UserError) -> UserError {
        format!("write to {}: {error}; check the store and the task managers' rights", self.location.url).into()
    }

    /// Turns staged records into one file for each folder.
    fn files(&mut self, mut staged: &[u8]) -> Result<Vec<(String, Vec<u8>)>, UserError> {
        let mut encode = || -> Result<_, UserError> {
            let mut folders: BTreeMap<String, Vec<&[u8]>> = BTreeMap::new();
            while !staged.is_empty() {
                folders.entry(rmp_serde::from_read(&mut staged)?).or_default().push(staged);
                rmp_serde::from_read::<_, IgnoredAny>(&mut staged)?;
            }
            let record = |bytes: &[u8]| Ok(rmp_serde::from_slice(bytes)?);
            folders
                .into_iter()
                .map(|(name, records)| Ok((name, self.format.write(records.into_iter().map(record))?)))
                .collect()
        };
        encode().map_err(|error| {
            permanent(format!(
                "encode a file for {}: {error}; make the record's type fit the format",
                self.location.url
            ))
        })
    }
}

impl<T: Data, F: WriteFormat<T>> MarkedSink<T> for FolderSink<T, F> {
    fn stage(&mut self, record: T, time: i64, staged: &mut Vec<u8>) -> Result<(), UserError> {
        let start = staged.len();
        rmp_serde::encode::write(staged, &(self.folder)(&record, time)?)?;
        rmp_serde::encode::write_named(staged, &record)
            .map_err(|error| permanent(format!("stage a record: {error}")))?;
        // Try the format, before a checkpoint stores records that cannot be written.
        if std::mem::replace(&mut self.is_checked, true) { Ok(()) } else { self.files(&staged[start..]).map(drop) }
    }

    fn mark(&mut self, writer: &str) -> Result<Option<u64>, UserError> {
        Ok(Journal::read(self.location.open()?, writer).map_err(|error| self.unavailable(&error))?.1)
    }

    fn take_over(&mut self, writer: &str) -> Result<(), UserError> {
        self.journal =
            Some(Journal::take_over(&self.location.open()?, writer).map_err(|error| self.unavailable(&error))?);
        Ok(())
    }

    fn write(&mut self, staged: &[u8], mark: u64) -> Result<(), UserError> {
        let files = self.files(staged)?.into_iter();
        let journal = self.journal.as_mut().ok_or_else(|| permanent("the sink has no name; call take_over first"))?;
        let name = format!("part-{}-{mark:010}.{}", journal.writer, self.format.extension());
        let files = files.map(|(folder, bytes)| (format!("{}/{name}", folder.trim_matches('/')), bytes));
        journal.commit(files, mark).map_err(|error| self.unavailable(&error))
    }

    fn gathering(&self) -> Gathering {
        self.gathering
    }
}
