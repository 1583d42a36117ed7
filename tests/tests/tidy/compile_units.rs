//! Tests `scripts/compile_units.sh`, which builds RocksDB, on small source files.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use tempfile::TempDir;
use tidemill_test_servers::poll;
use tidemill_tests::cluster::is_alive;

/// A folder with sources and the list of them.
struct SourceFolder {
    dir: TempDir,
}

impl SourceFolder {
    fn new(files: &[(&str, &str)]) -> Self {
        let dir = tempfile::tempdir().expect("a folder");
        files.iter().for_each(|(name, text)| fs::write(dir.path().join(name), text).expect("write a source"));
        let list: String = files.iter().map(|(name, _)| format!("{name}\n")).collect();
        fs::write(dir.path().join("files"), list).expect("write the list");
        Self { dir }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Returns a command that builds the library with four files per unit.
    fn build(&self) -> Command {
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../scripts/compile_units.sh");
        let mut command = Command::new("bash");
        command.args(["-euo", "pipefail", "-c", "source \"$0\"; compile_units \"$@\""]).arg(script);
        command.args([self.path("library.a"), self.path("files")]).arg(format!("-I{}", self.dir.path().display()));
        command.env("FILES_PER_UNIT", "4");
        command
    }

    fn members(&self) -> String {
        let output = Command::new("ar").arg("t").arg(self.path("library.a")).output().expect("start ar");
        String::from_utf8(output.stdout).expect("names").split_whitespace().collect::<Vec<_>>().join(" ")
    }
}

fn text(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[test]
fn files_that_do_not_compile_together_are_compiled_in_halves() {
    let sources = SourceFolder::new(&[
        ("a.cc", "static int own = 1; int a() { return own; }"),
        ("b.cc", "int b() { return 2; }"),
        ("c.cc", "static int own = 3; int c() { return own; }"),
        ("d.cc", "static int own = 4; int d() { return own; }"),
        ("e.cc", "static int own = 5; int e() { return own; }"),
    ]);
    let output = sources.build().output().expect("start the script");
    assert!(output.status.success(), "{}", text(&output));
    // The first unit splits only as needed, into a+b, c and d. File e forms the second unit.
    assert_eq!(sources.members(), "000-a.o 000-b-a.o 000-b-b.o 001.o");
    assert!(!sources.path("library.a.units").exists(), "what the build needed on its way is still there");
}

#[test]
fn compile_error_ends_the_build_with_the_compilers_message() {
    let sources = SourceFolder::new(&[("a.cc", "int a() { return 1; }"), ("b.cc", "int b() { return nonsense; }")]);
    let output = sources.build().output().expect("start the script");
    assert!(!output.status.success());
    assert!(text(&output).contains("b.cc") && text(&output).contains("nonsense"), "{}", text(&output));
    assert!(!sources.path("library.a").exists());
}

#[tokio::test]
async fn killed_build_leaves_no_compiler_process_and_can_be_resumed() {
    let files = ["a", "b", "c", "d", "e"].map(|name| (format!("{name}.cc"), format!("int {name}() {{ return 1; }}")));
    let sources = SourceFolder::new(&files.each_ref().map(|(name, code)| (name.as_str(), code.as_str())));
    // This compiler blocks on the second unit while the file `linger` exists.
    let compiler = sources.path("compiler");
    let script = "#!/bin/bash\ncd \"$(dirname \"$0\")\"\necho \"$*\" >>calls\n\
        if [[ \"$*\" = *001.cc* ]]; then echo $$ >lingers; while [ -e linger ]; do sleep 0.05; done; fi\n\
        cd - >/dev/null && exec c++ \"$@\"\n";
    fs::write(&compiler, script).expect("write the compiler");
    fs::set_permissions(&compiler, fs::Permissions::from_mode(0o700)).expect("make it a program");
    fs::write(sources.path("linger"), "").expect("write a file");

    let mut build = sources.build().env("CXX", &compiler).stderr(Stdio::null()).spawn().expect("start the script");
    let lingering = poll("one unit is compiled and one lingers", || async {
        sources.path("library.a.units/000.o").exists().then_some(())?;
        fs::read_to_string(sources.path("lingers")).ok()?.trim().parse::<u32>().ok()
    });
    let lingering = lingering.await.expect("a compiler at work");
    build.kill().expect("kill the script");
    build.wait().expect("its end");
    poll("the compiler is gone", || async { (!is_alive(lingering)).then_some(()) }).await.expect("no compiler left");
    assert!(!sources.path("library.a").exists());

    fs::remove_file(sources.path("linger")).expect("remove a file");
    let output = sources.build().env("CXX", &compiler).output().expect("start the script");
    assert!(output.status.success(), "{}", text(&output));
    assert_eq!(sources.members(), "000.o 001.o");
    let calls = fs::read_to_string(sources.path("calls")).expect("the calls");
    assert_eq!(calls.matches("000.cc").count(), 1, "the first unit was compiled twice:\n{calls}");
}
