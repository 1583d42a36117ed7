//! Child processes and folders that cannot outlive this process.
//!
//! A shell waits for the end of a pipe and then cleans up. That works for statics, and after `kill -9`.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::net::TcpListener;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

/// A child process that gets SIGKILL when this value is dropped.
pub struct KillOnDrop(pub Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        // The signal fails only if the process has exited.
        drop(self.0.kill().and_then(|()| self.0.wait()));
    }
}

pub fn free_port() -> u16 {
    TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port()
}

/// Runs a command that must succeed, and returns its standard output.
#[track_caller]
pub fn output(command: &mut Command) -> String {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}; run `make test-all`"));
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).trim_end().to_owned()
}

/// Returns the path of something that scripts/connector_servers.sh has installed.
pub fn installed(name: &str) -> PathBuf {
    let path = std::env::home_dir().unwrap().join(".cache/tidemill/servers").join(name);
    assert!(path.exists(), "{} is missing; run scripts/connector_servers.sh", path.display());
    path
}

/// Runs a Python program that may import pyarrow, DuckDB and fastavro, in a folder. Returns its standard output.
#[track_caller]
pub fn python(folder: &str, program: &str) -> String {
    output(
        Command::new(installed("peers").canonicalize().unwrap().join("python"))
            .args(["-c", program])
            .current_dir(folder),
    )
}

/// A shell that cleans up when this value is dropped.
pub struct Process {
    shell: Child,
    log: String,
}

impl Process {
    /// Starts a program that appends to `log`, and gets `signal` at the end.
    pub fn start(words: &[impl AsRef<OsStr>], log: &str, signal: &str) -> Self {
        Self::shell(&format!("\"$@\" & read _; kill -s {signal} $!; wait"), words, log)
    }

    /// Runs a program at the end.
    pub fn finally(words: &[&str]) -> Self {
        Self::shell("read _; \"$@\" || { sleep 1; \"$@\"; }", words, "/dev/null")
    }

    fn shell(script: &str, words: &[impl AsRef<OsStr>], log: &str) -> Self {
        let file = || File::options().create(true).append(true).open(log).unwrap();
        let mut command = Command::new("sh");
        command.args(["-c", script, "sh"]).args(words).process_group(0);
        Self {
            shell: command.stdin(Stdio::piped()).stdout(file()).stderr(file()).spawn().unwrap(),
            log: log.to_owned(),
        }
    }

    pub fn log(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.log).unwrap_or_default()).into_owned()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let log = self.log();
            log.lines().skip(log.lines().count().saturating_sub(12)).for_each(|line| eprintln!("{line:.500}"));
        }
        // Waiting closes the pipe.
        let _ = self.shell.wait();
    }
}

/// A temporary folder.
pub struct Folder {
    path: String,
    _removal: Process,
}

impl Default for Folder {
    fn default() -> Self {
        let path = tempfile::TempDir::with_prefix("tidemill-test-").unwrap().keep().display().to_string();
        Self { _removal: Process::finally(&["rm", "-rf", &path]), path }
    }
}

impl Folder {
    pub fn path(&self, name: &str) -> String {
        format!("{}/{name}", self.path)
    }

    /// Writes a file, and returns its path.
    pub fn write(&self, name: &str, bytes: impl AsRef<[u8]>) -> String {
        fs::write(self.path(name), bytes).unwrap();
        self.path(name)
    }

    /// Packs the subfolder `data`. Servers preallocate their files, so most of it is zeros.
    pub fn pack_data(&self, archive: &Path) {
        let mut tar = Command::new("tar");
        tar.env("XZ_OPT", "--lzma2=preset=2,dict=32MiB").args(["--sparse", "--numeric-owner", "-cJf"]);
        output(tar.arg(archive).args(["-C", &self.path, "data"]));
    }

    pub fn unpack_data(&self, archive: &Path) {
        output(Command::new("tar").arg("-xJf").arg(archive).args(["-C", &self.path]));
    }

    /// Creates `key.pem`, and the self-signed `certificate.pem` for 127.0.0.1. Returns the certificate's path.
    pub fn certify(&self) -> String {
        let words = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=127.0.0.1 -keyout key.pem \
                     -out certificate.pem -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE";
        output(Command::new("openssl").args(words.split_whitespace()).current_dir(&self.path));
        self.path("certificate.pem")
    }
}
