//! File sources: input paths, watching and character encodings.

mod options;
mod records;
mod text;

use std::path::{Path, PathBuf};
use std::time::Duration;

use tidemill_dataflow::files::source::{FileSplits, encoding};
use tidemill_dataflow::flow;

pub use self::options::{CsvOptions, JsonOptions};
use crate::environment::Environment;

/// The input files of a source. Sources also accept a plain path, which uses the default settings.
///
/// A path names a file or a folder, which is read recursively. A file that matches several paths is read once. A path
/// that does not exist is treated as a glob pattern:
/// - `*` matches any part of a name.
/// - `?` matches one character.
/// - `[abc]` matches one of the listed characters.
/// - `**` matches any number of folders.
///
/// Compression with gzip, zstd, bzip2 or xz is detected regardless of the file name. Pipes such as `/dev/stdin` are
/// supported.
///
/// ```
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let temporary = tempfile::tempdir()?;
/// # let folder = temporary.path().join("example");
/// # std::fs::create_dir_all(&folder)?;
/// # let env = tidemill::Environment::from_args()?;
/// use tidemill::Files;
///
/// std::fs::write(folder.join("2026-01.txt"), b"M\xfcller")?;
/// let lines = env.read_text_file(Files::new(folder.join("2026-*.txt")).encoding("windows-1252")).collect();
/// assert_eq!(env.execute("lines")?.collected(&lines)?, ["M\u{fc}ller"]);
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct Files {
    paths: Vec<PathBuf>,
    watch: Option<Duration>,
    ignores_changes: bool,
    skipped: Vec<PathBuf>,
    encoding: Option<String>,
}

/// The input argument of a file source: a path or [`Files`].
pub trait IntoFiles {
    /// Converts the value to [`Files`].
    fn into_files(self) -> Files;
}

impl<P: AsRef<Path>> IntoFiles for P {
    fn into_files(self) -> Files {
        Files::new(self)
    }
}

impl IntoFiles for Files {
    fn into_files(self) -> Files {
        self
    }
}

impl Files {
    /// Selects the files at one path.
    ///
    /// ```
    /// let files = tidemill::Files::new("2026/*.csv");
    /// # let _ = files;
    /// ```
    pub fn new(path: impl AsRef<Path>) -> Self {
        Self::of([path])
    }

    /// Selects the files at several paths, in the given order.
    ///
    /// ```
    /// let files = tidemill::Files::of(["2025", "2026/january.csv"]);
    /// # let _ = files;
    /// ```
    pub fn of<P: AsRef<Path>>(paths: impl IntoIterator<Item = P>) -> Self {
        let paths = paths.into_iter().map(|path| path.as_ref().to_owned()).collect();
        Self { paths, watch: None, ignores_changes: false, skipped: Vec::new(), encoding: None }
    }

    /// Polls for new files every `interval`. The source is then unbounded, so the job runs in streaming mode.
    ///
    /// Each file is read once, and fails the job if it changes afterwards. Write the file elsewhere or under a name
    /// starting with `.` or `_`, then rename it when complete. Files are not read again after a rename, or after their
    /// folder was missing for up to a day. After a failure, a job without checkpoints rereads all existing files.
    ///
    /// ```
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let temporary = tempfile::tempdir()?;
    /// # let folder = temporary.path().join("example");
    /// # std::fs::create_dir_all(&folder)?;
    /// # let env = tidemill::Environment::with_arguments(["-D", "restart-strategy.type=none"])?;
    /// use std::time::Duration;
    ///
    /// std::fs::write(folder.join("first"), "more to come\n")?;
    /// let inbox = folder.clone();
    /// let files = tidemill::Files::new(&folder).watch(Duration::from_millis(10));
    /// env.read_text_file(files).set_parallelism(1).for_each(move |line| {
    ///     assert_eq!(line, "more to come", "this fails, and so ends, the job");
    ///     std::fs::write(inbox.join(".second"), "that was all\n").expect("a writable folder");
    ///     std::fs::rename(inbox.join(".second"), inbox.join("second")).expect("a writable folder");
    /// });
    /// let error = env.execute("watch").err().expect("it ends in no other way");
    /// assert!(error.to_string().contains("that was all"), "{error}");
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn watch(self, interval: Duration) -> Self {
        Self { watch: Some(interval), ..self }
    }

    /// Lets a watched file change after it was read. Its new content is not read. By default, a change fails the job.
    ///
    /// ```
    /// let files = tidemill::Files::new("inbox").watch(std::time::Duration::from_secs(1)).ignore_changes();
    /// # let _ = files;
    /// ```
    #[must_use]
    pub fn ignore_changes(self) -> Self {
        Self { ignores_changes: true, ..self }
    }

    /// Leaves out the unread rest of one file, named as in errors. A job that failed on the file can then be restored.
    ///
    /// ```
    /// let files = tidemill::Files::new("inbox").skip_file("inbox/damaged.csv");
    /// # let _ = files;
    /// ```
    #[must_use]
    pub fn skip_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.skipped.push(path.into());
        self
    }

    /// Sets the character encoding by its [WHATWG label](https://encoding.spec.whatwg.org/#names-and-labels), such as
    /// `windows-1252`, `latin1` or `utf-16le`. Each file is then read by a single subtask. The default is UTF-8, or
    /// UTF-16 if a byte order mark indicates it.
    ///
    /// ```
    /// let files = tidemill::Files::new("export.csv").encoding("windows-1252");
    /// # let _ = files;
    /// ```
    #[must_use]
    pub fn encoding(self, name: &str) -> Self {
        Self { encoding: Some(name.to_owned()), ..self }
    }

    /// Returns the settings included in the job's fingerprint.
    fn parameters(&self) -> Vec<String> {
        let mut parameters: Vec<String> = self.paths.iter().map(|path| format!("input {}", path.display())).collect();
        parameters.extend(self.watch.map(|interval| format!("watched every {interval:?}")));
        parameters.extend(self.encoding.as_ref().map(|encoding| format!("encoding {encoding}")));
        parameters
    }
}

impl Environment {
    /// Records invalid source options so that `execute` fails.
    fn check_options(&self, source: &str, checked: Result<(), String>) {
        if let Err(reason) = checked {
            let defect = flow::Error::SourceOptions { source_name: source.to_owned(), reason };
            self.build(|builder| builder.add_defect(defect));
        }
    }

    /// Validates and registers the input files. `source` is the name used in errors.
    fn file_splits(&self, source: &str, files: &Files) -> FileSplits {
        let named = files.encoding.as_deref();
        let encoding = named.and_then(encoding);
        let checked = match named.filter(|_| encoding.is_none()) {
            Some(name) => {
                Err(format!("unknown encoding {name:?}; use a name such as \"windows-1252\" or \"utf-16le\""))
            }
            None if files.paths.is_empty() => Err("no file is named".to_owned()),
            None => Ok(()),
        };
        self.check_options(source, checked);
        self.build(|builder| builder.add_inputs(&files.paths));
        FileSplits {
            paths: files.paths.clone(),
            watch: files.watch,
            ignores_changes: files.ignores_changes,
            skipped: files.skipped.clone(),
            encoding,
        }
    }
}
