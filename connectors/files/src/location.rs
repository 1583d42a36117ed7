//! A folder on disk or in S3, with blocking access to its files.

use std::io::{self, BufReader, Read};
use std::ops::Range;
use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use futures::TryStreamExt;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{GetOptions, ObjectMeta, ObjectStore};
use tidemill::{UserError, permanent};
use tokio::runtime::{Builder, Runtime};

/// The size of one request when a file is read from start to end.
const READ_BYTES: usize = 8 * 1024 * 1024;

static RUNTIME: LazyLock<io::Result<Runtime>> =
    LazyLock::new(|| Builder::new_multi_thread().worker_threads(1).thread_name("files").enable_all().build());

/// A folder: an absolute path that all task managers share, or `s3://bucket/prefix`. A string converts into it.
#[derive(Clone)]
#[must_use]
pub struct Location {
    pub(crate) url: String,
    options: Vec<(String, String)>,
}

impl Location {
    /// Names the folder. S3 is configured by the task manager's `AWS_*` variables.
    pub fn new(url: impl Into<String>) -> Self {
        Self { url: url.into(), options: Vec::new() }
    }

    /// Overrides one of the `AWS_*` variables for this folder.
    pub fn option(mut self, variable: &str, value: impl Into<String>) -> Self {
        self.options.push((variable.to_owned(), value.into()));
        self
    }

    pub(crate) fn open(&self) -> Result<Store, UserError> {
        let invalid = |reason: UserError| permanent(format!("open {}: {reason}", self.url));
        let (objects, root): (Arc<dyn ObjectStore>, _) = match self.url.split_once("://").unwrap_or(("file", &self.url))
        {
            ("file", path) if path.starts_with('/') => (Arc::new(LocalFileSystem::new().with_fsync(true)), path),
            #[cfg(feature = "s3")]
            ("s3", rest) => {
                let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
                (Arc::new(self.bucket(bucket).map_err(|error| invalid(error.into()))?), prefix)
            }
            _ => return Err(invalid("use an absolute path, or s3://bucket/prefix with the feature `s3`".into())),
        };
        let runtime = RUNTIME.as_ref().map_err(|error| format!("start a thread for files: {error}"))?;
        Ok(Store { objects, root: Path::parse(root).map_err(|error| invalid(error.into()))?, runtime })
    }

    #[cfg(feature = "s3")]
    fn bucket(&self, name: &str) -> object_store::Result<object_store::aws::AmazonS3> {
        // Fails only if the program has chosen a provider already.
        #[allow(deprecated, reason = "ring exchanges no post-quantum keys, but its rival needs cmake")]
        let _ = rustls::crypto::ring::default_provider().install_default();
        // One request uploads a whole file.
        let options = object_store::ClientOptions::new().with_timeout(std::time::Duration::from_secs(300));
        let mut builder = object_store::aws::AmazonS3Builder::new().with_client_options(options.with_allow_http(true));
        for (variable, value) in std::env::vars().filter(|(name, value)| name.starts_with("AWS_") && !value.is_empty())
        {
            if let Ok(key) = variable.to_ascii_lowercase().parse() {
                builder = builder.with_config(key, value);
            }
        }
        for (variable, value) in &self.options {
            builder = builder.with_config(variable.to_ascii_lowercase().parse()?, value);
        }
        builder.with_bucket_name(name).build()
    }
}

impl<S: AsRef<str>> From<S> for Location {
    fn from(url: S) -> Self {
        Self::new(url.as_ref())
    }
}

#[derive(Clone)]
pub(crate) struct Store {
    pub(crate) objects: Arc<dyn ObjectStore>,
    pub(crate) root: Path,
    runtime: &'static Runtime,
}

impl Store {
    pub(crate) fn wait<R>(&self, request: impl Future<Output = R>) -> R {
        self.runtime.block_on(request)
    }

    /// Resolves a path below the folder.
    pub(crate) fn path(&self, relative: &str) -> object_store::Result<Path> {
        Ok(self.root.parts().chain(Path::parse(relative)?.parts()).collect())
    }

    /// Lists the files at any depth, in no order.
    pub(crate) fn list(&self, relative: &str) -> object_store::Result<Vec<ObjectMeta>> {
        self.wait(async { self.objects.list(Some(&self.path(relative)?)).try_collect().await })
    }
}

/// A file that is being read.
#[derive(Clone)]
pub struct InputFile {
    pub(crate) store: Store,
    pub(crate) path: Path,
    pub(crate) size: u64,
    /// Set after a request has failed. The formats' errors do not tell that from a damaged file.
    pub(crate) outage: Arc<std::sync::OnceLock<String>>,
}

impl InputFile {
    pub(crate) fn range(&self, range: Range<u64>) -> io::Result<Bytes> {
        if range.end > self.size {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if range.is_empty() {
            return Ok(Bytes::new());
        }
        let options = GetOptions { range: Some(range.into()), ..GetOptions::default() };
        let read = self.store.wait(async {
            let found = self.store.objects.get_opts(&self.path, options).await?;
            Ok((found.meta.size, found.bytes().await?))
        });
        match read {
            Ok((size, bytes)) if size == self.size => Ok(bytes),
            Ok(_) | Err(object_store::Error::NotFound { .. }) => {
                Err(io::Error::other("it changed after the job listed it"))
            }
            Err(error) => Err(io::Error::other(self.outage.get_or_init(|| error.to_string()).clone())),
        }
    }

    pub(crate) fn reader(&self, offset: u64) -> BufReader<Cursor> {
        let capacity = usize::try_from(self.size).map_or(READ_BYTES, |size| size.min(READ_BYTES));
        BufReader::with_capacity(capacity, Cursor { file: self.clone(), offset })
    }
}

pub(crate) struct Cursor {
    file: InputFile,
    offset: u64,
}

impl Read for Cursor {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let bytes = self.file.range(self.offset..self.file.size.min(self.offset + buffer.len() as u64))?;
        let length = (&bytes[..]).read(buffer)?;
        self.offset += length as u64;
        Ok(length)
    }
}
