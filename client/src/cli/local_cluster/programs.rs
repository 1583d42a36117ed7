//! Lookup of the server binaries for a local cluster.

use std::path::{Path, PathBuf};

use super::Error;
use crate::cli::install::{self, COORDINATOR, Server, TASK_MANAGER};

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
        let dirs = match std::env::var_os(BIN_DIR_VARIABLE) {
            Some(dir) => vec![PathBuf::from(dir)],
            None => {
                let own = std::env::current_exe().map_err(Error::io("find", "own executable"))?;
                own.ancestors().skip(1).take(2).map(Path::to_owned).collect()
            }
        };
        Self::find_in(dirs)
    }

    fn find_in(dirs: Vec<PathBuf>) -> Result<Self, Error> {
        let find = |server: Server| dirs.iter().map(|dir| dir.join(server.name)).find(|path| path.is_file());
        if let (Some(coordinator), Some(task_manager)) = (find(COORDINATOR), find(TASK_MANAGER)) {
            let absolute = |path: PathBuf| path.canonicalize().map_err(Error::io("find", path));
            return Ok(Self { coordinator: absolute(coordinator)?, task_manager: absolute(task_manager)? });
        }
        let missing: Vec<Server> =
            [TASK_MANAGER, COORDINATOR].into_iter().filter(|server| find(*server).is_none()).collect();
        let install = install::commands(&missing, dirs.first().map_or(Path::new(""), PathBuf::as_path));
        Err(Error::ProgramMissing { names: missing.iter().map(|server| server.name).collect(), tried: dirs, install })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_missing_program_comes_with_the_command_that_installs_it() {
        let dir = tempfile::tempdir().unwrap();
        let told = || Programs::find_in(vec![dir.path().to_owned()]).unwrap_err().to_string();
        let both = told();
        assert!(both.starts_with("find tidemill-taskmanager and tidemill-coordinator: not in /"), "{both}");
        assert!(both.contains(dir.path().to_str().unwrap()) && both.contains("TIDEMILL_BIN_DIR"), "{both}");
        // The test binary was built from the checkout, so the commands refer to the checkout.
        let command = |line: &str, folder: &str| line.starts_with("  cargo ") && line.contains(folder);
        assert!(both.lines().any(|line| command(line, "/taskmanager/Cargo.toml")), "{both}");
        std::fs::write(dir.path().join(TASK_MANAGER.name), "").unwrap();
        let one = told();
        assert!(one.starts_with("find tidemill-coordinator: ") && !one.contains("taskmanager"), "{one}");
        assert!(one.lines().any(|line| command(line, "/coordinator/Cargo.toml --features raft")), "{one}");
        std::fs::write(dir.path().join(COORDINATOR.name), "").unwrap();
        assert!(Programs::find_in(vec![dir.path().to_owned()]).is_ok());
    }
}
