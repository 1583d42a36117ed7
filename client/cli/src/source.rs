//! Locates the source of this release, so that jobs and servers can use the same crates.

use std::fmt;
use std::path::{Component, Path, PathBuf};

/// File in which `cargo install` records installed packages and their sources.
const INSTALLED: &str = ".crates.toml";
/// Index URL that `cargo install` records for crates.io.
const PUBLIC_INDEX: &str = "https://github.com/rust-lang/crates.io-index";
const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Source of the `tidemill` crate and the server crates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum CrateSource {
    Git {
        /// URL in Cargo's syntax.
        url: String,
        /// Commit or tag; `None` means the newest commit.
        revision: Option<String>,
    },
    Registry {
        /// Cargo version requirement.
        version: String,
        /// Index URL; `None` means crates.io.
        index: Option<String>,
    },
    /// The crate's own folder on this machine.
    Folder(PathBuf),
}

impl fmt::Display for CrateSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Git { url, revision: None } => write!(f, "{url}"),
            Self::Git { url, revision: Some(revision) } => write!(f, "{url}#{revision}"),
            Self::Registry { version, index: None } => write!(f, "crates.io, version {version}"),
            Self::Registry { version, index: Some(index) } => write!(f, "{index}, version {version}"),
            Self::Folder(folder) => write!(f, "{}", folder.display()),
        }
    }
}

impl CrateSource {
    /// Returns this program's install source, or else the checkout it was built in. Returns `None` if neither is
    /// available.
    pub(super) fn of_this_program() -> Option<Self> {
        let program = std::env::current_exe().ok()?;
        let installed = install_root(&program).and_then(|root| std::fs::read_to_string(root.join(INSTALLED)).ok());
        installed.and_then(|text| installed_from(&text)).or_else(|| checkout(library_folder()))
    }

    /// Parses a version, a folder, or a git URL with an optional `#COMMIT` or `#TAG`.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        if text.contains("://") {
            let (url, revision) = text.split_once('#').map_or((text, None), |(url, revision)| (url, Some(revision)));
            return Ok(Self::Git { url: url.to_owned(), revision: revision.map(str::to_owned) });
        }
        let folder = Path::new(text);
        if !folder.exists() && text.starts_with(|first: char| first.is_ascii_digit() || "=^~".contains(first)) {
            return Ok(Self::Registry { version: text.to_owned(), index: None });
        }
        let folders = [folder.to_owned(), folder.join("client")];
        let found = folders.iter().find(|folder| is_tidemill(folder)).and_then(|folder| folder.canonicalize().ok());
        found.map(Self::Folder).ok_or_else(|| {
            "the folder lacks the crate `tidemill`; give Tidemill's checkout, the URL of a git repository or a version".to_owned()
        })
    }
}

/// Returns the folder of the crate `tidemill` in the sources from which this program was built.
pub(super) fn library_folder() -> &'static Path {
    let own = Path::new(env!("CARGO_MANIFEST_DIR"));
    own.parent().unwrap_or(own)
}

/// Returns the root used by `cargo install` or `make install`, or `None` if `program` is outside a `bin` folder.
fn install_root(program: &Path) -> Option<&Path> {
    let folder = program.parent()?;
    folder.file_name().filter(|name| *name == "bin").and_then(|_| folder.parent())
}

/// Finds this release's source in Cargo's list, whose lines read `"NAME VERSION (SOURCE)" = ["PROGRAM"]`.
fn installed_from(list: &str) -> Option<CrateSource> {
    let list: toml::Table = toml::from_str(list).ok()?;
    let source = list.get("v1")?.as_table()?.keys().find_map(|package| {
        package.strip_prefix("tidemill-cli ")?.strip_prefix(VERSION)?.strip_prefix(" (")?.strip_suffix(')')
    })?;
    if let Some(url) = source.strip_prefix("git+") {
        let (url, commit) = url.split_once('#')?;
        // Drop the requested branch or tag; the resolved commit identifies the release.
        let url = url.split_once('?').map_or(url, |(url, _)| url);
        return Some(CrateSource::Git { url: url.to_owned(), revision: Some(commit.to_owned()) });
    }
    let index = match source.strip_prefix("registry+") {
        Some(PUBLIC_INDEX) => None,
        Some(index) => Some(index),
        None if source.starts_with("sparse+") => Some(source),
        None => return None,
    };
    Some(CrateSource::Registry { version: format!("={VERSION}"), index: index.map(str::to_owned) })
}

/// Returns the checkout as a source. Returns `None` if it is missing or in Cargo's cache, which Cargo prunes.
fn checkout(folder: &Path) -> Option<CrateSource> {
    let names: Vec<_> = folder.components().map(Component::as_os_str).collect();
    let is_copy = names.windows(2).any(|pair| pair == ["git", "checkouts"] || pair == ["registry", "src"]);
    (!is_copy && is_tidemill(folder)).then(|| CrateSource::Folder(folder.to_owned()))
}

fn is_tidemill(folder: &Path) -> bool {
    let manifest = std::fs::read_to_string(folder.join("Cargo.toml")).unwrap_or_default();
    let manifest: toml::Table = toml::from_str(&manifest).unwrap_or_default();
    manifest.get("package").and_then(|package| package.get("name")?.as_str()) == Some("tidemill")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn install_source_is_read_from_cargo_install_list() {
        let installed = |source: &str| {
            let others = "\"ripgrep 14.0.0 (registry+https://github.com/rust-lang/crates.io-index)\" = [\"rg\"]";
            installed_from(&format!("[v1]\n{others}\n\"tidemill-cli {VERSION} ({source})\" = [\"tidemill\"]\n"))
        };
        let git = CrateSource::Git { url: "https://example.com/t.git".to_owned(), revision: Some("c0ffee".to_owned()) };
        assert_eq!(installed("git+https://example.com/t.git#c0ffee"), Some(git.clone()));
        assert_eq!(installed("git+https://example.com/t.git?branch=next#c0ffee"), Some(git));
        let registry = |index: Option<&str>| {
            Some(CrateSource::Registry { version: format!("={VERSION}"), index: index.map(str::to_owned) })
        };
        assert_eq!(installed("registry+https://github.com/rust-lang/crates.io-index"), registry(None));
        assert_eq!(installed("sparse+https://example.com/i/"), registry(Some("sparse+https://example.com/i/")));
        assert_eq!(installed("registry+https://example.com/i"), registry(Some("https://example.com/i")));
        assert_eq!(installed("path+file:///tidemill/client"), None, "the program knows its folder itself");
    }

    #[test]
    fn install_source_lookup_skips_other_tidemill_versions() {
        assert_eq!(
            installed_from("[v1]\n\"tidemill-cli 0.0.1 (git+https://example.com/t#c0ffee)\" = [\"tidemill\"]\n"),
            None
        );
        assert_eq!(installed_from("[v1]\n"), None);
        assert_eq!(installed_from("not = [what is expected"), None);
    }

    #[test]
    fn new_job_depends_on_a_checkout_but_never_on_cargos_cache() {
        let dir = tempfile::tempdir().unwrap();
        let make = |name: &str| {
            let folder = dir.path().join(name);
            std::fs::create_dir_all(&folder).unwrap();
            std::fs::write(folder.join("Cargo.toml"), "[package]\nname = \"tidemill\"\n").unwrap();
            folder
        };
        let own = make("clone/client");
        assert_eq!(checkout(&own), Some(CrateSource::Folder(own)));
        assert_eq!(checkout(&make("git/checkouts/tidemill-1/c0ffee/client")), None);
        assert_eq!(checkout(&make("registry/src/index-1/tidemill-0.1.0")), None);
        assert_eq!(checkout(&dir.path().join("gone")), None);
    }

    #[test]
    fn dependency_parses_as_version_git_url_or_path() {
        let git = |url: &str, revision: Option<&str>| {
            Ok(CrateSource::Git { url: url.to_owned(), revision: revision.map(str::to_owned) })
        };
        assert_eq!(CrateSource::parse("https://example.com/t.git"), git("https://example.com/t.git", None));
        assert_eq!(CrateSource::parse("file:///t#v0.1.0"), git("file:///t", Some("v0.1.0")));
        assert_eq!(CrateSource::parse("0.1"), Ok(CrateSource::Registry { version: "0.1".to_owned(), index: None }));
        let crate_folder = library_folder().canonicalize().unwrap();
        let workspace = crate_folder.parent().unwrap().to_str().unwrap();
        assert_eq!(CrateSource::parse(workspace), Ok(CrateSource::Folder(crate_folder.clone())));
        assert_eq!(CrateSource::parse(crate_folder.to_str().unwrap()), Ok(CrateSource::Folder(crate_folder)));
        let refused = CrateSource::parse("git@example.com:t.git").unwrap_err();
        assert!(refused.contains("URL of a git repository"), "{refused}");
    }
}
