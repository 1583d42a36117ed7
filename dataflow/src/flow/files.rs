//! Detects input and output paths that a cluster's machines cannot resolve.

use std::path::{Path, PathBuf};

use super::{Error, Flow};

/// Process-local paths. On a cluster they would refer to the executor instead of the client.
const OF_PROCESS: [&str; 4] = ["/dev/stdin", "/dev/fd", "/proc/self", "/proc/thread-self"];

impl Flow {
    /// Checks that tasks on a cluster can read the program's inputs.
    ///
    /// # Errors
    /// A source reads a path that is local to the client's process.
    pub fn check_inputs_of_cluster(&self) -> Result<(), Error> {
        let of_process = |path: &&PathBuf| OF_PROCESS.iter().any(|of| path.starts_with(of));
        let found = self.inputs.iter().find(of_process);
        found.map_or(Ok(()), |path| Err(Error::InputOfClient { path: path.clone() }))
    }

    /// Returns the first input or output path that is relative to the working directory.
    pub(crate) fn relative_path(&self) -> Option<&Path> {
        let inputs = self.inputs.iter().map(PathBuf::as_path);
        inputs.chain(self.plan.outputs.iter().map(|(output, _)| output.path())).find(|path| path.is_relative())
    }
}
