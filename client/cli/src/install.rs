//! Suggested commands for installing servers of the same release next to this program.

use std::borrow::Cow;
use std::path::{Path, PathBuf};

use super::source::CrateSource;

/// Fallback command when the source of this release is unknown.
const UNKNOWN: &str = "make install    (in a checkout of Tidemill)";

/// A program that the command line starts.
#[derive(Debug, Clone, Copy)]
pub(super) struct ServerBinary {
    /// Name of both the binary and its crate.
    pub(super) name: &'static str,
    /// The crate's folder in a checkout.
    folder: &'static str,
    /// Cargo flags required to build the binary.
    features: &'static str,
}

pub(super) const COORDINATOR: ServerBinary =
    ServerBinary { name: "tidemill-coordinator", folder: "coordinator", features: " --features raft" };
pub(super) const TASK_MANAGER: ServerBinary =
    ServerBinary { name: "tidemill-taskmanager", folder: "taskmanager", features: "" };
pub(super) const HARNESS: ServerBinary = ServerBinary { name: "tidemill-jepsen", folder: "jepsen", features: "" };

pub(super) const SQL: ServerBinary = ServerBinary { name: "tidemill-sql", folder: "sql/program", features: "" };

/// Returns the commands that install `servers` into `folder`, one per line.
pub(super) fn commands(servers: &[ServerBinary], folder: &Path) -> String {
    let source = CrateSource::of_this_program();
    let usual = usual_root();
    let command = |server: &ServerBinary| command(source.as_ref()?, *server, folder, usual.as_deref());
    let commands: Option<Vec<String>> = servers.iter().map(command).collect();
    commands.map_or_else(|| UNKNOWN.to_owned(), |commands| commands.join("\n  "))
}

/// Returns the command for one server, or `None` if the source lacks that server.
fn command(source: &CrateSource, server: ServerBinary, into: &Path, usual_root: Option<&Path>) -> Option<String> {
    let ServerBinary { name, folder, features } = server;
    let option = |name: &str, value: Option<&str>| {
        value.map(|value| format!(" --{name} {}", shell_word(value))).unwrap_or_default()
    };
    let is_installed = into.ends_with("bin");
    let root = into.parent().filter(|root| is_installed && Some(*root) != usual_root);
    let root = option("root", root.and_then(Path::to_str));
    let what = match source {
        CrateSource::Git { url, revision } => {
            format!("{}{} {name}", option("git", Some(url)), option("rev", revision.as_deref()))
        }
        // `cargo install` treats a version without an operator as exact.
        CrateSource::Registry { version, index } => {
            let version = option("version", Some(version.trim_start_matches('=')));
            format!(" {name}{version}{}", option("index", index.as_deref()))
        }
        CrateSource::Folder(client) => {
            let folder = client.parent()?.join(folder);
            let manifest = folder.join("Cargo.toml");
            if !manifest.is_file() {
                return None;
            }
            if !is_installed {
                // This program runs from a build folder, so build the servers there too.
                let profile = if into.ends_with("release") { " --release" } else { "" };
                return Some(format!("cargo build{profile}{}{features}", option("manifest-path", manifest.to_str())));
            }
            option("path", folder.to_str())
        }
    };
    Some(format!("cargo install{what}{features}{root}"))
}

/// Returns the default root of `cargo install`.
fn usual_root() -> Option<PathBuf> {
    let named = ["CARGO_INSTALL_ROOT", "CARGO_HOME"].into_iter().find_map(std::env::var_os);
    named.map(PathBuf::from).or_else(|| Some(std::env::home_dir()?.join(".cargo")))
}

fn shell_word(text: &str) -> Cow<'_, str> {
    shlex::try_quote(text).expect("paths and URLs have no zero byte")
}

#[cfg(test)]
mod tests {
    use super::*;

    const USUAL: &str = "/home/me/.cargo";

    fn both(source: &CrateSource, into: &str) -> [Option<String>; 2] {
        [TASK_MANAGER, COORDINATOR].map(|server| command(source, server, into.as_ref(), Some(USUAL.as_ref())))
    }

    fn some<const N: usize>(commands: [&str; N]) -> [Option<String>; N] {
        commands.map(|command| Some(command.to_owned()))
    }

    #[test]
    fn install_hint_uses_the_clients_git_url_or_registry() {
        let text = |text: &str| text.to_owned();
        let git = CrateSource::Git { url: text("https://example.com/t.git"), revision: Some(text("c0ffee")) };
        let expected = [
            "cargo install --git https://example.com/t.git --rev c0ffee tidemill-taskmanager",
            "cargo install --git https://example.com/t.git --rev c0ffee tidemill-coordinator --features raft",
        ];
        assert_eq!(both(&git, "/home/me/.cargo/bin"), some(expected));
        let registry = CrateSource::Registry { version: text("=0.1.0"), index: None };
        let expected = [
            "cargo install tidemill-taskmanager --version 0.1.0",
            "cargo install tidemill-coordinator --version 0.1.0 --features raft",
        ];
        assert_eq!(both(&registry, "/home/me/.cargo/bin"), some(expected));
        let private =
            CrateSource::Registry { version: text("=0.1.0"), index: Some(text("sparse+https://example.com/i/")) };
        let [task_manager, _] = both(&private, "/home/me/.cargo/bin");
        let expected = "cargo install tidemill-taskmanager --version 0.1.0 --index sparse+https://example.com/i/";
        assert_eq!(task_manager.as_deref(), Some(expected));
    }

    #[test]
    fn install_hint_puts_server_binaries_beside_the_cli() {
        let checkout = crate::source::library_folder().parent().and_then(Path::to_str).unwrap();
        let source = CrateSource::Folder(Path::new(checkout).join("client"));
        let path = shell_word(&format!("{checkout}/coordinator")).into_owned();
        let [_, installed] = both(&source, "/opt/my programs/bin");
        let expected = format!("cargo install --path {path} --features raft --root '/opt/my programs'");
        assert_eq!(installed, Some(expected));
        let manifest = shell_word(&format!("{checkout}/coordinator/Cargo.toml")).into_owned();
        let [_, built] = both(&source, "/t/release");
        assert_eq!(built, Some(format!("cargo build --release --manifest-path {manifest} --features raft")));
        assert_eq!(both(&CrateSource::Folder("/alone/tidemill".into()), "/t/debug"), [None, None]);
    }
}
