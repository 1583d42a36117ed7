//! `tidemill new`: creates a starter crate with a job, its test and a README.
//!
//! Delegates to `cargo new`, so Cargo's usual rules for names, repositories and workspaces apply.

#[cfg(test)]
mod tests;

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Output};

use clap::Args;

use super::output::print;
use super::source::CrateSource;

/// Dependencies of the template. The new crate cannot share a name with them.
const USED: [&str; 3] = ["mimalloc", "serde", "tidemill"];
const MAIN: &str = include_str!("new/template/main.rs");
const SALES: &str = include_str!("new/template/sales.rs");
const README: &str = include_str!("new/template/README.md");
const PROFILE: &str = "\
# Small programs build and start faster. Backtraces still show line numbers for this crate.
[profile.dev]
debug = \"line-tables-only\"
[profile.dev.package.\"*\"]
debug = false
debug-assertions = false
overflow-checks = false
# Each submission hashes the program.
[profile.dev.package.sha2]
opt-level = 3
debug = false
";
const LARGE_STATE: &str = "\
# With tidemill's feature `rocksdb`, state that outgrows memory moves to disk. The first build takes minutes longer.
";
const SAME_RELEASE: &str = "# The release of the `tidemill` command and of the clusters that it starts.\n";
const ONLY_HERE: &str = "\
# Local path. To build on other machines, use { git = \"URL\", rev = \"COMMIT\" }, or a version.
";

/// Arguments of `new`.
#[derive(Debug, Args)]
#[command(after_help = "\
The crate uses the same Tidemill release as this command and its local clusters.

Examples:
  tidemill new my-job
  tidemill new .                                    (in the folder of a new repository)
  tidemill new my-job --tidemill https://example.com/tidemill.git#v0.1.0")]
pub(super) struct NewCommand {
    /// The crate's folder, which must be new or empty; `.` may contain other files.
    #[arg(value_name = "PATH")]
    path: PathBuf,
    /// The crate's name [default: the folder's name].
    #[arg(long)]
    name: Option<String>,
    /// Source of the `tidemill` dependency: a version, a git URL (with #COMMIT or #TAG), or a folder [default: the
    /// source of this command].
    #[arg(long, value_name = "VERSION|URL|FOLDER")]
    tidemill: Option<String>,
}

/// Failure to create the crate.
#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error("cannot {action} {}: {source}", path.display())]
    Io {
        /// Failed operation, as a verb.
        action: &'static str,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("cannot create {}: the folder is not empty; choose another name, or run `tidemill new .` in it", path.display())]
    NotEmpty { path: PathBuf },
    #[error("cannot create {}: a file has this name; choose another name", path.display())]
    NotFolder { path: PathBuf },
    /// The folder already contains a crate.
    #[error("cannot create a job in {}: {file} already exists; choose another folder", path.display())]
    Exists {
        path: PathBuf,
        /// File that would be overwritten.
        file: &'static str,
    },
    /// The crate's name conflicts with a dependency.
    #[error("cannot create crate {name:?}: a dependency has this name; choose another with --name")]
    Used { name: String },
    /// The value of `--tidemill` is invalid.
    #[error("cannot find the crate tidemill in {given:?}: {reason}")]
    Source { given: String, reason: String },
    /// The source of the `tidemill` crate is unknown.
    #[error(
        "cannot find the crate tidemill: cargo has no install record of this binary, and its source folder {} is gone; \
         name a version, a git repository or a folder with --tidemill",
        super::source::library_folder().display()
    )]
    Unknown,
    /// Cargo cannot be started.
    #[error("cannot run cargo: {0}; install Rust from https://rustup.rs")]
    NoCargo(#[source] io::Error),
    /// Cargo exited with an error.
    #[error("cannot create {}: {reason}", path.display())]
    Cargo { path: PathBuf, reason: String },
}

/// Creates the crate and prints the next steps.
pub(super) fn run(command: &NewCommand) -> Result<ExitCode, super::error::Error> {
    let here = std::env::current_dir().map_err(io_error("find", "."))?;
    print(&create(command, &here)?)
}

fn create(command: &NewCommand, here: &Path) -> Result<String, Error> {
    let source = match &command.tidemill {
        Some(given) => CrateSource::parse(given).map_err(|reason| Error::Source { given: given.clone(), reason })?,
        None => CrateSource::of_this_program().ok_or(Error::Unknown)?,
    };
    let path = here.join(&command.path);
    let exists = path.exists();
    let path = if exists { path.canonicalize() } else { std::path::absolute(&path) };
    let path = path.map_err(io_error("find", &command.path))?;
    if exists {
        check_existing(&path, here)?;
    }
    let name = command.name.clone().or_else(|| Some(path.file_name()?.to_string_lossy().into_owned()));
    let name = name.unwrap_or_default();
    if USED.contains(&name.as_str()) {
        return Err(Error::Used { name });
    }
    let verb = if exists { "init" } else { "new" };
    let given = command.name.iter().flat_map(|name| ["--name", name]);
    cargo(Command::new("cargo").args([verb, "--quiet", "--bin"]).args(given).arg("--").arg(&path), &path)?;
    fill(&path, &name, &source)?;
    Ok(told(&command.path, &source))
}

/// Checks that the crate can be created in an existing folder.
fn check_existing(path: &Path, here: &Path) -> Result<(), Error> {
    if !path.is_dir() {
        return Err(Error::NotFolder { path: path.to_owned() });
    }
    let mut entries = fs::read_dir(path).map_err(io_error("read", path))?;
    if path != here && entries.next().is_some() {
        return Err(Error::NotEmpty { path: path.to_owned() });
    }
    match ["Cargo.toml", "src"].into_iter().find(|file| path.join(file).exists()) {
        Some(file) => Err(Error::Exists { path: path.to_owned(), file }),
        None => Ok(()),
    }
}

/// Runs Cargo and returns its standard output.
fn cargo(command: &mut Command, path: &Path) -> Result<String, Error> {
    let Output { status, stdout, stderr } = command.output().map_err(Error::NoCargo)?;
    let errors = String::from_utf8_lossy(&stderr);
    if !status.success() {
        let reason = errors.trim().trim_start_matches("error: ").to_owned();
        return Err(Error::Cargo { path: path.to_owned(), reason });
    }
    // Forward warnings, for example about an enclosing workspace.
    eprint!("{errors}");
    Ok(String::from_utf8_lossy(&stdout).trim().to_owned())
}

/// Writes the job template into the crate that Cargo created.
fn fill(path: &Path, name: &str, source: &CrateSource) -> Result<(), Error> {
    let manifest = path.join("Cargo.toml");
    let mut text = fs::read_to_string(&manifest).map_err(io_error("read", &manifest))?;
    text = text.replace("[dependencies]\n", &format!("[dependencies]\n{}", dependencies(source)));
    // Cargo reads profiles only from the workspace root, so omit them for a workspace member.
    let locate = ["locate-project", "--workspace", "--message-format", "plain"];
    let workspace = cargo(Command::new("cargo").args(locate).current_dir(path), path)?;
    if Path::new(&workspace) == manifest {
        text = format!("{text}\n{PROFILE}");
    }
    for (file, text) in [("Cargo.toml", text.as_str()), ("src/main.rs", MAIN), ("src/sales.rs", SALES)] {
        let file = path.join(file);
        fs::write(&file, text).map_err(io_error("write", file))?;
    }
    let read_me = path.join("README.md");
    match File::create_new(&read_me) {
        Ok(mut file) => file.write_all(README.replace("{name}", name).as_bytes()).map_err(io_error("write", read_me)),
        // Keep the repository's existing README.
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        Err(error) => Err(io_error("create", read_me)(error)),
    }
}

/// Returns the manifest's dependency lines.
fn dependencies(source: &CrateSource) -> String {
    let quoted = |text: &str| toml::Value::String(text.to_owned()).to_string();
    let (comment, tidemill) = match source {
        CrateSource::Git { url, revision: None } => ("", format!("{{ git = {} }}", quoted(url))),
        CrateSource::Git { url, revision: Some(revision) } => {
            (SAME_RELEASE, format!("{{ git = {}, rev = {} }}", quoted(url), quoted(revision)))
        }
        CrateSource::Registry { version, index: None } => (SAME_RELEASE, quoted(version)),
        CrateSource::Registry { version, index: Some(index) } => {
            (SAME_RELEASE, format!("{{ version = {}, registry-index = {} }}", quoted(version), quoted(index)))
        }
        CrateSource::Folder(folder) => (ONLY_HERE, format!("{{ path = {} }}", quoted(&folder.to_string_lossy()))),
    };
    format!(
        "mimalloc = \"3\"\nserde = {{ version = \"1\", features = [\"derive\"] }}\n{LARGE_STATE}{comment}tidemill = {tidemill}\n"
    )
}

/// Formats the success message.
fn told(path: &Path, source: &CrateSource) -> String {
    let path = path.display();
    format!(
        "created a job in {path}, which uses tidemill from {source}\n\n  cd {path}\n  cargo test\n  cargo run\n\nnext steps: {path}/README.md\n"
    )
}

fn io_error(action: &'static str, path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Error {
    let path = path.into();
    move |source| Error::Io { action, path, source }
}
