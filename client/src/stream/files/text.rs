//! `read_text_file`: the lines of text files.

use tidemill_dataflow::files::source::TextSource;
use tidemill_dataflow::source::{FromSplits, NoTimes};

use super::IntoFiles;
use crate::environment::Environment;
use crate::stream::DataStream;

impl Environment {
    /// Reads lines from a file, or recursively from a folder, and strips the line endings.
    ///
    /// See [`Files`](crate::Files) for other kinds of path, watched folders and other encodings.
    /// - Files are split into byte ranges, so subtasks read a large file in parallel.
    /// - Files and folders whose names start with `.` or `_` are skipped.
    /// - Compressed and UTF-16 files are detected, and each is read by a single subtask.
    /// - Invalid UTF-8 is replaced with U+FFFD. The client reports the number of affected lines when the job ends.
    /// - The maximum line length is 64 MiB.
    /// - A missing path fails the job.
    /// - On a cluster, the path must refer to the same files on all task managers.
    ///
    /// ```
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let temporary = tempfile::tempdir()?;
    /// # let path = temporary.path().join("example");
    /// # let env = tidemill::Environment::from_args()?;
    /// std::fs::write(&path, "one\ntwo\n")?;
    /// let lines = env.read_text_file(&path).set_parallelism(1).collect();
    /// assert_eq!(env.execute("lines")?.collected(&lines)?, ["one", "two"]);
    /// # Ok(())
    /// # }
    /// ```
    pub fn read_text_file(&self, files: impl IntoFiles) -> DataStream<FromSplits<TextSource, NoTimes>> {
        let files = files.into_files();
        let name = "Source: text file";
        let source = TextSource::new(self.file_splits(name, &files), self.counters().clone());
        self.split_source(name, files.parameters(), source, NoTimes)
    }
}
