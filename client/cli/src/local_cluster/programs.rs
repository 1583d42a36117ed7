//! Lookup of the server binaries for a local cluster.

use std::path::{Path, PathBuf};

use super::Error;
use crate::install::{self, COORDINATOR, ServerBinary, TASK_MANAGER};

/// The environment variable that names the folder of the servers' binaries.
pub const BIN_DIR_VARIABLE: &str = "TIDEMILL_BIN_DIR";

/// Paths of the server binaries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Programs {
    /// `tidemill-coordinator`.
    pub coordinator: PathBuf,
    /// `tidemill-taskmanager`.
    pub task_manager: PathBuf,
}

impl Programs {
    /// Finds the binaries in `$TIDEMILL_BIN_DIR` if set. Otherwise searches the running executable's folder and, for
    /// Cargo's tests, its parent.
    ///
    /// # Errors
    ///
    /// [`Error::ProgramMissing`], which lists the folders searched.
    pub fn find() -> Result<Self, Error> {
        find_programs(SERVERS).map(|[task_manager, coordinator]| Self { coordinator, task_manager })
    }
}

const SERVERS: [ServerBinary; 2] = [TASK_MANAGER, COORDINATOR];

/// Finds programs where [`Programs::find`] does.
pub(crate) fn find_programs<const N: usize>(wanted: [ServerBinary; N]) -> Result<[PathBuf; N], Error> {
    let dirs = match std::env::var_os(BIN_DIR_VARIABLE) {
        Some(dir) => vec![PathBuf::from(dir)],
        None => {
            let own = std::env::current_exe().map_err(Error::io("find", "own executable"))?;
            own.ancestors().skip(1).take(2).map(Path::to_owned).collect()
        }
    };
    find_in(wanted, dirs)
}

fn find_in<const N: usize>(wanted: [ServerBinary; N], dirs: Vec<PathBuf>) -> Result<[PathBuf; N], Error> {
    let find = |server: ServerBinary| {
        dirs.iter().filter_map(|dir| dir.join(server.name).canonicalize().ok()).find(|path| path.is_file())
    };
    if let Ok(found) = wanted.into_iter().filter_map(find).collect::<Vec<_>>().try_into() {
        return Ok(found);
    }
    let missing: Vec<ServerBinary> = wanted.into_iter().filter(|server| find(*server).is_none()).collect();
    let install = install::commands(&missing, dirs.first().map_or(Path::new(""), PathBuf::as_path));
    Err(Error::ProgramMissing { names: missing.iter().map(|server| server.name).collect(), tried: dirs, install })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_missing_program_comes_with_the_command_that_installs_it() {
        let dir = tempfile::tempdir().unwrap();
        let told = || find_in(SERVERS, vec![dir.path().to_owned()]).unwrap_err().to_string();
        let both = told();
        assert!(both.starts_with("cannot find tidemill-taskmanager and tidemill-coordinator: not in /"), "{both}");
        assert!(both.contains(dir.path().to_str().unwrap()) && both.contains("TIDEMILL_BIN_DIR"), "{both}");
        // The test binary was built from the checkout, so the commands refer to the checkout.
        let command = |line: &str, folder: &str| line.starts_with("  cargo ") && line.contains(folder);
        assert!(both.lines().any(|line| command(line, "/taskmanager/Cargo.toml")), "{both}");
        std::fs::write(dir.path().join(TASK_MANAGER.name), "").unwrap();
        let one = told();
        assert!(one.starts_with("cannot find tidemill-coordinator: ") && !one.contains("taskmanager"), "{one}");
        assert!(one.lines().any(|line| command(line, "/coordinator/Cargo.toml --features raft")), "{one}");
        std::fs::write(dir.path().join(COORDINATOR.name), "").unwrap();
        assert!(find_in(SERVERS, vec![dir.path().to_owned()]).is_ok());
    }
}
