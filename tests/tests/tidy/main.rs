//! Checks the workspace's rules on dependencies, purity and file layout.
//!
//! Each rule is a function from text to violations. A test shows that each rule detects a violation.

mod access;
mod book;
mod builds;
mod code;
mod compile_units;
mod crates;
mod figures;
mod gate;
mod guarantees;
mod history;
mod imports;
mod language;
mod layout;
mod links;
mod operators;
mod stored_types;
mod units;
mod warnings;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use code::{code_only, words};

/// Identifiers forbidden in pure code: I/O, clocks, randomness and hash order.
const IMPURE_WORDS: [&str; 14] = [
    "tokio",
    "tonic",
    "openraft",
    "rocksdb",
    "prost",
    "kameo",
    "crossbeam",
    "crossbeam_channel",
    "rand",
    "SystemTime",
    "HashMap",
    "HashSet",
    "async",
    "await",
];

/// Standard library items forbidden in pure code.
const IMPURE_STD: [&str; 6] = ["fs", "net", "thread", "process", "env", "Instant"];

/// Line limit. A longer file has more than one subject.
const MAX_LINES: usize = 600;

#[test]
fn engines_and_model_use_no_io_or_clock() {
    report(&on_sources(|path, text| if is_pure(path) { impurities(path, text) } else { Vec::new() }));
}

#[test]
fn files_start_with_a_module_comment() {
    report(&on_sources(missing_header));
}

#[test]
fn files_are_short() {
    report(&on_sources(too_long));
}

#[test]
fn sources_have_no_todo_marks() {
    report(&on_sources(unfinished));
}

#[test]
fn every_rpc_and_route_has_an_access_role() {
    let files = fs::read_dir(root().join("proto/proto/tidemill")).expect("the folder exists");
    let protos = read_all(files.map(|file| file.expect("a readable folder").path()).collect());
    let methods = protos.iter().flat_map(|(_, text)| access::methods(text));
    let is_test = |path: &str| path.split('/').any(|part| part == "tests" || part == "examples");
    let routes = on_sources(|path, text| if is_test(path) { Vec::new() } else { access::routes(text) });
    let listed: Vec<&str> = tidemill_security::access::TABLE.iter().map(|(path, _)| *path).collect();
    report(&access::mismatches(&methods.chain(routes).collect(), &listed));
}

#[test]
fn tests_do_not_sleep() {
    report(&on_sources(sleeping_tests));
}

#[test]
fn tests_do_not_skip_silently() {
    report(&on_sources(hidden_skips));
}

#[test]
fn every_operator_is_in_the_test_matrix() {
    let is_stream = |path: &str| path.starts_with("client/src/stream/") || path == "client/src/environment.rs";
    let methods = on_sources(|path, text| if is_stream(path) { operators::methods(text) } else { Vec::new() });
    let matrix = Path::new(env!("CARGO_BIN_EXE_tidemill-test-job")).with_file_name("tidemill-matrix");
    let output = Command::new(matrix).arg("--methods").output().expect("start the matrix");
    let tried = String::from_utf8(output.stdout).expect("names of methods");
    report(&operators::untried(&methods, &tried.lines().collect::<Vec<_>>()));
}

fn is_pure(path: &str) -> bool {
    path.starts_with("model/src/") || path.contains("/src/engine/") || path.ends_with("/src/engine.rs")
}

/// Finds uses of clocks, files, sockets, threads, randomness, hash order and async code.
fn impurities(path: &str, text: &str) -> Vec<String> {
    let code = code_only(text);
    let mut violations = Vec::new();
    for (number, line) in code.lines().enumerate() {
        for word in words(line).filter(|word| IMPURE_WORDS.contains(word)) {
            violations.push(format!("{path}:{}: `{word}` in pure code", number + 1));
        }
    }
    // Scan from `std::` to the end of the path or import list, which may span lines.
    for (start, _) in code.match_indices("std::") {
        let rest = &code[start + "std::".len()..];
        let in_braces = |character: char| character.is_alphanumeric() || "_:{}, \n*".contains(character);
        let in_path = |character: char| character.is_alphanumeric() || "_:".contains(character);
        let path_end = rest.find(|character| !in_path(character)).unwrap_or(rest.len());
        let import = match rest[path_end..].starts_with('{') {
            true => &rest[..rest.find(|character| !in_braces(character)).unwrap_or(rest.len())],
            false => &rest[..path_end],
        };
        let line = code[..start].matches('\n').count() + 1;
        for word in words(import).filter(|word| IMPURE_STD.contains(word)) {
            violations.push(format!("{path}:{line}: `{word}` of std in pure code"));
        }
    }
    violations
}

/// Reports a file that does not start with a module comment.
fn missing_header(path: &str, text: &str) -> Vec<String> {
    let first = text.lines().next().unwrap_or_default();
    let fits = first.strip_prefix("//! ").is_some_and(|sentence| sentence.len() > 10);
    if fits { Vec::new() } else { vec![format!("{path}: does not start with `//!` and a sentence on what it owns")] }
}

fn too_long(path: &str, text: &str) -> Vec<String> {
    let lines = text.lines().count();
    if lines > MAX_LINES { vec![format!("{path}: {lines} lines, at most {MAX_LINES}: split it")] } else { Vec::new() }
}

/// Finds markers of unfinished work, and ignored tests.
fn unfinished(path: &str, text: &str) -> Vec<String> {
    let marks = [concat!("TO", "DO"), concat!("FIX", "ME")];
    let mut violations = Vec::new();
    for (number, line) in text.lines().enumerate() {
        for word in words(line).filter(|word| marks.contains(word)) {
            violations.push(format!("{path}:{}: {word}: finish it or leave it out", number + 1));
        }
        if line.contains(concat!("#[ig", "nore")) {
            violations.push(format!("{path}:{}: a test that is switched off", number + 1));
        }
    }
    violations
}

/// Returns the lines of a file's test code, with their numbers.
fn test_lines<'a>(path: &str, text: &'a str) -> impl Iterator<Item = (usize, &'a str)> + use<'a> {
    let is_test = path.contains("/tests/") || path.ends_with("/tests.rs");
    let start = if is_test { 0 } else { text.find("#[cfg(test)]\nmod tests {").unwrap_or(text.len()) };
    (text[..start].matches('\n').count() + 1..).zip(text[start..].lines())
}

/// Finds sleeps in test code. Tests must wait for conditions, and time faults with `pace`.
fn sleeping_tests(path: &str, text: &str) -> Vec<String> {
    let code = code_only(text);
    let sleeps = test_lines(path, &code).filter(|(_, line)| words(line).any(|word| word == "sleep"));
    sleeps.map(|(number, _)| format!("{path}:{number}: a test that sleeps")).collect()
}

/// Finds notices of skipped checks that the test harness would hide from the gate.
fn hidden_skips(path: &str, text: &str) -> Vec<String> {
    let is_hidden = |line: &str| line.to_lowercase().contains(concat!("println!(\"skip", "ped"));
    let hidden = test_lines(path, text).filter(|(_, line)| is_hidden(line));
    hidden.map(|(number, _)| format!("{path}:{number}: the gate cannot see this line; use `skip`")).collect()
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the crate lies in the workspace")
}

fn on_sources(rule: impl Fn(&str, &str) -> Vec<String>) -> Vec<String> {
    let sources = sources();
    assert!(sources.len() > 20, "only {} source files found under {}", sources.len(), root().display());
    sources.iter().flat_map(|(path, text)| rule(path, text)).collect()
}

/// Returns the relative path and text of every non-generated Rust file.
fn sources() -> Vec<(String, String)> {
    read_all(files_below(root(), "rs"))
}

/// Returns the relative path and text of every Markdown page.
fn pages() -> Vec<(String, String)> {
    let files = files_below(root(), "md");
    assert!(files.len() > 10, "only {} pages found under {}", files.len(), root().display());
    read_all(files)
}

fn read_all(mut files: Vec<PathBuf>) -> Vec<(String, String)> {
    files.sort();
    let relative = |path: &PathBuf| path.strip_prefix(root()).expect("below the root").display().to_string();
    files.iter().map(|path| (relative(path), fs::read_to_string(path).expect("a text file"))).collect()
}

/// Returns a folder's entries, without hidden and generated entries.
fn entries(folder: &Path) -> Vec<PathBuf> {
    let is_written = |entry: &fs::DirEntry| {
        let name = entry.file_name().to_string_lossy().into_owned();
        !["dist", "generated", "target"].contains(&name.as_str()) && !name.starts_with('.')
    };
    let entries = fs::read_dir(folder).expect("a readable folder").map(|entry| entry.expect("a readable entry"));
    entries.filter(is_written).map(|entry| entry.path()).collect()
}

fn files_below(folder: &Path, extension: &str) -> Vec<PathBuf> {
    let below = |path: PathBuf| if path.is_dir() { files_below(&path, extension) } else { vec![path] };
    let files = entries(folder).into_iter().flat_map(below);
    files.filter(|file| file.extension().is_some_and(|own| own == extension)).collect()
}

fn report(violations: &[String]) {
    assert!(violations.is_empty(), "\n{}", violations.join("\n"));
}

mod each_rule_finds_a_violation {
    use super::*;

    #[test]
    fn lint_finds_io_in_pure_code() {
        let found = |code: &str| impurities("x.rs", code).len();
        for impure in [
            "use tokio::sync::mpsc;",
            "use std::collections::{BTreeMap, HashMap};",
            "pub async fn f() {}",
            "std::thread::spawn(f);",
            "use std::{fmt, fs};",
            "use std::time::{Duration, Instant};",
            "use std::{\n    fmt,\n    net::TcpStream,\n};",
            "let now = std::time::SystemTime::now();",
        ] {
            assert_eq!(found(impure), 1, "{impure}");
        }
        for pure in [
            "// tokio does this\n/* std::fs */",
            "let text = \"HashMap \\\" tokio\"; let raw = r#\"std::fs \"rand\" \"#; let quote = '\"'; let x: &'static u8;",
            "use crate::time::Instant;\nuse std::time::Duration;\nuse tidemill_model::net;",
            "use std::fmt;\nfn thread(fs: u8) {}",
        ] {
            assert_eq!(impurities("x.rs", pure), [] as [&str; 0], "{pure}");
        }
        assert_eq!(impurities("x.rs", "fn f() {}\n\nuse std::fs;"), ["x.rs:3: `fs` of std in pure code"]);
        assert!(is_pure("coordinator/src/engine/leader/job.rs") && is_pure("model/src/id.rs"));
        assert!(!is_pure("coordinator/src/runtime/node.rs"));
    }

    #[test]
    fn lint_finds_missing_module_comments() {
        assert_eq!(missing_header("x.rs", "//! What the file owns.\n"), [] as [&str; 0]);
        assert!(
            ["", "use std::fmt;\n//! Late.", "//!\n", "//! scaffold"]
                .iter()
                .all(|text| missing_header("x.rs", text).len() == 1)
        );
    }

    #[test]
    fn lint_finds_overlong_files() {
        assert_eq!(too_long("x.rs", &"x\n".repeat(MAX_LINES + 1)).len(), 1);
        assert_eq!(too_long("x.rs", &"x\n".repeat(MAX_LINES)), [] as [&str; 0]);
    }

    #[test]
    fn lint_finds_todos_and_ignored_tests() {
        let text = concat!("// TO", "DO: later\n#[ig", "nore]\nfn todo_list() {}\n");
        assert_eq!(unfinished("x.rs", text).len(), 2);
    }

    #[test]
    fn lint_finds_silent_test_skips() {
        let hidden = concat!("println!(\"SKIP", "PED: no server\");");
        assert_eq!(hidden_skips("a/tests/x.rs", hidden).len(), 1);
        assert_eq!(hidden_skips("a/tests/x.rs", "skip(\"no server\");"), [] as [&str; 0]);
    }

    #[test]
    fn lint_finds_sleeps_in_tests() {
        let call = concat!("std::thread::sl", "eep(t);");
        assert_eq!(sleeping_tests("a/tests/x.rs", call).len(), 1);
        assert_eq!(sleeping_tests("a/tests/x.rs", "tokio::time::sleep(t).await;").len(), 1);
        assert_eq!(sleeping_tests("a/src/x.rs", call), [] as [&str; 0]);
        let module = format!("fn f() {{}}\n#[cfg(test)]\nmod tests {{\n{call}\n}}\n");
        assert_eq!(sleeping_tests("a/src/x.rs", &module), ["a/src/x.rs:4: a test that sleeps"]);
    }
}
