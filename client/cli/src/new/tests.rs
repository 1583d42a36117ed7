//! Tests of `tidemill new`. `tests/tests/cluster/manual/getting_started.rs` builds the generated crate.

use clap::Parser;
use expect_test::expect;
use tempfile::TempDir;

use super::*;

#[derive(Parser)]
struct TestCommandLine {
    #[command(flatten)]
    command: NewCommand,
}

/// Runs `tidemill new` in `dir`.
fn new(dir: &TempDir, arguments: &[&str]) -> Result<String, Error> {
    create(&TestCommandLine::parse_from([&["new"], arguments].concat()).command, &dir.path().canonicalize().unwrap())
}

fn read(dir: &TempDir, file: &str) -> String {
    fs::read_to_string(dir.path().join(file)).unwrap()
}

#[test]
fn new_manifest_pins_this_release() {
    let dir = tempfile::tempdir().unwrap();
    new(&dir, &["jobs/my-job", "--tidemill", "https://example.com/tidemill.git#v0.1.0"]).unwrap();
    expect![[r#"
        [package]
        name = "my-job"
        version = "0.1.0"
        edition = "2024"

        [dependencies]
        mimalloc = "3"
        serde = { version = "1", features = ["derive"] }
        # With tidemill's feature `rocksdb`, state that outgrows memory moves to disk. The first build takes minutes longer.
        # The release of the `tidemill` command and of the clusters that it starts.
        tidemill = { git = "https://example.com/tidemill.git", rev = "v0.1.0" }

        # Small programs build and start faster. Backtraces still show line numbers for this crate.
        [profile.dev]
        debug = "line-tables-only"
        [profile.dev.package."*"]
        debug = false
        debug-assertions = false
        overflow-checks = false
        # Each submission hashes the program.
        [profile.dev.package.sha2]
        opt-level = 3
        debug = false
    "#]]
    .assert_eq(&read(&dir, "jobs/my-job/Cargo.toml"));
    assert_eq!(read(&dir, "jobs/my-job/.gitignore"), "/target\n");
    assert!(read(&dir, "jobs/my-job/README.md").contains("tidemill run --detached target/debug/my-job"));
}

#[test]
fn manifest_supports_git_registry_and_path_dependencies() {
    let line = |source| dependencies(&source).lines().last().unwrap_or_default().to_owned();
    let text = |text: &str| text.to_owned();
    let git = CrateSource::Git { url: text("file:///t"), revision: None };
    assert_eq!(line(git), r#"tidemill = { git = "file:///t" }"#);
    assert_eq!(line(CrateSource::Registry { version: text("=0.1.0"), index: None }), r#"tidemill = "=0.1.0""#);
    let private = CrateSource::Registry { version: text("=0.1.0"), index: Some(text("sparse+https://example.com/")) };
    assert_eq!(line(private), r#"tidemill = { version = "=0.1.0", registry-index = "sparse+https://example.com/" }"#);
    assert_eq!(line(CrateSource::Folder("/a \"b\"".into())), r#"tidemill = { path = '/a "b"' }"#);
}

#[test]
fn inside_a_workspace_the_crate_becomes_a_member() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("Cargo.toml"), "[workspace]\nmembers = []\nresolver = \"3\"\n").unwrap();
    new(&dir, &["my-job", "--tidemill", "0.1.0"]).unwrap();
    assert!(read(&dir, "Cargo.toml").contains("members = [\"my-job\"]"), "{}", read(&dir, "Cargo.toml"));
    assert!(!read(&dir, "my-job/Cargo.toml").contains("[profile"), "Cargo would warn that it passes them over");
}

#[test]
fn existing_files_are_never_overwritten() {
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir_all(dir.path().join("full")).unwrap();
    fs::write(dir.path().join("full/notes"), "mine").unwrap();
    let error = new(&dir, &["full"]).unwrap_err();
    assert!(matches!(error, Error::NotEmpty { .. }), "{error}");
    // The current folder may contain other files, as a new repository does.
    fs::write(dir.path().join("README.md"), "mine").unwrap();
    fs::write(dir.path().join(".gitignore"), "*.log\n").unwrap();
    new(&dir, &[".", "--name", "my-job"]).unwrap();
    assert_eq!(read(&dir, "README.md"), "mine");
    assert!(read(&dir, ".gitignore").starts_with("*.log\n"));
    fs::write(dir.path().join("src/main.rs"), "mine").unwrap();
    let error = new(&dir, &["."]).unwrap_err();
    assert!(matches!(error, Error::Exists { file: "Cargo.toml", .. }), "{error}");
    assert_eq!(read(&dir, "src/main.rs"), "mine");
}

#[test]
fn invalid_crate_name_is_refused_with_a_reason() {
    let dir = tempfile::tempdir().unwrap();
    for (name, reason) in [
        ("two words", "invalid character ` `"),
        ("7up", "cannot start with a digit"),
        ("fn", "it is a Rust keyword"),
        ("test", "conflicts with"),
        ("tidemill", "a dependency has this name"),
    ] {
        let error = new(&dir, &[name]).unwrap_err().to_string();
        assert!(error.contains(reason) && error.contains("--name"), "{name}: {error}");
        assert!(!dir.path().join(name).exists(), "{name} leaves nothing behind");
    }
    new(&dir, &["two words", "--name", "two-words"]).unwrap();
    assert!(read(&dir, "two words/Cargo.toml").contains("name = \"two-words\""));
}
