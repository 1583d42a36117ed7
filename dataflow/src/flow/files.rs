//! The files that a program names, and which of them the machines of a cluster cannot find.

use std::path::{Path, PathBuf};

use super::{Error, Flow};

/// What belongs to the process that opens it: on a cluster that is another one.
const OF_PROCESS: [&str; 4] = ["/dev/stdin", "/dev/fd", "/proc/self", "/proc/thread-self"];

impl Flow {
    /// Whether the tasks of a cluster can read what the program reads.
    ///
    /// # Errors
    /// A source reads what only the client's process has.
    pub fn check_inputs_of_cluster(&self) -> Result<(), Error> {
        let of_process = |path: &&PathBuf| OF_PROCESS.iter().any(|of| path.starts_with(of));
        let found = self.inputs.iter().find(of_process);
        found.map_or(Ok(()), |path| Err(Error::InputOfClient { path: path.clone() }))
    }

    /// A file that is read or written and found only from the folder in which the program was started.
    pub(crate) fn relative_path(&self) -> Option<&Path> {
        let inputs = self.inputs.iter().map(PathBuf::as_path);
        inputs.chain(self.plan.outputs.iter().map(|(output, _)| output.path())).find(|path| path.is_relative())
    }
}
