//! The source: lists a folder once, and reads its files part by part.

use std::fmt;
use std::marker::PhantomData;
use std::sync::{Arc, OnceLock};

use object_store::ObjectStoreExt;
use object_store::path::Path;
use serde::{Deserialize, Serialize};
use tidemill::{
    Boundedness, Data, Discovery, Reading, Source, SourceOutput, SplitEnumerator, SplitReader, UserError, permanent,
};

use crate::format::{ReadFormat, Records};
use crate::location::{InputFile, Location, Store};

const RECORDS_PER_READ: usize = 1024;

/// A file's path in its store, and its size.
type Listed = (String, u64);

/// The records of one file, or of all files below a folder. Names that begin with `.` or `_` are left out.
#[derive(Clone)]
#[must_use]
pub struct FolderSource<T, F> {
    location: Location,
    format: F,
    store: OnceLock<Store>,
    records: PhantomData<T>,
}

impl<T: Data, F: ReadFormat<T>> FolderSource<T, F> {
    /// Reads the files that exist when the job starts.
    pub fn new(location: impl Into<Location>, format: F) -> Self {
        Self { location: location.into(), format, store: OnceLock::new(), records: PhantomData }
    }

    fn store(&self) -> Result<&Store, UserError> {
        match self.store.get() {
            Some(store) => Ok(store),
            None => self.location.open().map(|store| self.store.get_or_init(|| store)),
        }
    }

    fn file(&self, (path, size): &Listed) -> Result<InputFile, UserError> {
        Ok(InputFile { store: self.store()?.clone(), path: Path::parse(path)?, size: *size, outage: Arc::default() })
    }

    /// Lists the files, the last name first.
    fn list(&self) -> Result<Vec<Listed>, UserError> {
        let (store, url) = (self.store()?, &self.location.url);
        let failed = |error| format!("list {url}: {error}; check the store and the task managers' rights");
        let mut files = store.list("").map_err(failed)?;
        if files.is_empty() {
            files.push(match store.wait(store.objects.head(&store.root)) {
                Err(object_store::Error::NotFound { .. }) => {
                    return Err(permanent(format!("{url} has no files; check the path")));
                }
                found => found.map_err(failed)?,
            });
        }
        let is_hidden = |path: &Path| {
            path.prefix_match(&store.root).into_iter().flatten().any(|part| part.as_ref().starts_with(['.', '_']))
        };
        // Some tools mark folders with empty objects.
        files.retain(|file| file.size > 0 && !is_hidden(&file.location));
        files.sort_by(|one, other| other.location.cmp(&one.location));
        Ok(files.into_iter().map(|file| (file.location.into(), file.size)).collect())
    }
}

fn unreadable(file: &InputFile, error: &UserError) -> UserError {
    match file.outage.get() {
        Some(outage) => format!("read {}: {outage}; check the store and the task managers' rights", file.path).into(),
        None => permanent(format!("read {}: {error}; check the file, the format and the record's type", file.path)),
    }
}

/// A part of a file, and its read position. Snapshots store this type.
#[derive(Clone, Serialize, Deserialize)]
pub struct FilePart {
    file: Listed,
    part: usize,
    emitted: u64,
}

impl fmt::Debug for FilePart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, part {}, after {} records", self.file.0, self.part, self.emitted)
    }
}

impl<T: Data, F: ReadFormat<T>> Source for FolderSource<T, F> {
    type Out = T;
    type Split = FilePart;
    type Enumerator = Parts<T, F>;
    type Reader = PartReader<T>;

    fn boundedness(&self) -> Boundedness {
        Boundedness::Bounded
    }

    fn enumerator(&self, _readers: u32, restored: Option<Vec<Listed>>) -> Result<Parts<T, F>, UserError> {
        Ok(Parts { left: restored.map_or_else(|| self.list(), Ok)?, source: self.clone() })
    }

    fn reader(&self, split: FilePart) -> Result<PartReader<T>, UserError> {
        let file = self.file(&split.file)?;
        let records = self.format.read(&file, split.part).map_err(|error| unreadable(&file, &error))?;
        Ok(PartReader { file, records, decoded: 0, split })
    }
}

/// The enumerator of the files' parts.
pub struct Parts<T, F> {
    source: FolderSource<T, F>,
    left: Vec<Listed>,
}

impl<T: Data, F: ReadFormat<T>> SplitEnumerator for Parts<T, F> {
    type Split = FilePart;
    type State = Vec<Listed>;

    fn state(&self) -> Vec<Listed> {
        self.left.clone()
    }

    fn discover(&mut self) -> Result<Discovery<FilePart>, UserError> {
        let Some(listed) = self.left.pop() else { return Ok(Discovery::Done) };
        let file = self.source.file(&listed)?;
        let parts = self.source.format.parts(&file).map_err(|error| unreadable(&file, &error))?;
        Ok(Discovery::Splits((0..parts).map(|part| FilePart { file: listed.clone(), part, emitted: 0 }).collect()))
    }
}

/// The reader of one part. After a restore, it decodes and discards the records that were emitted before.
pub struct PartReader<T> {
    file: InputFile,
    records: Records<T>,
    decoded: u64,
    split: FilePart,
}

impl<T> SplitReader for PartReader<T> {
    type Out = T;
    type Split = FilePart;

    fn read<O: SourceOutput<T>>(&mut self, out: &mut O) -> Result<Reading, UserError> {
        for _ in 0..RECORDS_PER_READ {
            let Some(record) = self.records.next() else { return Ok(Reading::Ended) };
            let record = record.map_err(|error| unreadable(&self.file, &error))?;
            self.decoded += 1;
            if self.decoded > self.split.emitted {
                self.split.emitted = self.decoded;
                out.emit(record);
            }
            if out.is_interrupted() {
                break;
            }
        }
        Ok(Reading::More)
    }

    fn split(&self) -> FilePart {
        self.split.clone()
    }
}
