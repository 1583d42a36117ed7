//! Comments cite guarantees by names that `docs/guarantees.md` defines, the gate tests each, and pages name files that exist.

use std::collections::BTreeSet;
use std::fs;

use super::gate::bash;
use super::{report, root, sources};

/// The page with a row for each guarantee.
const PAGE: &str = "docs/guarantees.md";
/// The page whose rows name each guarantee's code and tests.
const ENFORCEMENT_PAGE: &str = "docs/enforcement.md";

#[test]
fn guarantees_cited_in_code_match_the_docs() {
    let page = fs::read_to_string(root().join(PAGE)).expect("the page of guarantees");
    let defined = names(&page);
    let sources = sources();
    let all: String = sources.iter().map(|(_, text)| text.as_str()).collect();
    report(&sources.iter().flat_map(|(path, text)| undefined(path, text, &defined, &all)).collect::<Vec<_>>());
    let uncited = defined.iter().filter(|name| !all.contains(&format!("`{name}`")));
    report(&uncited.map(|name| format!("{name}: no comment cites it")).collect::<Vec<_>>());
    report(&missing_files(&page, |file| root().join(file).exists()));
}

#[test]
fn enforcement_page_names_each_guarantee_and_existing_files() {
    let guarantees = fs::read_to_string(root().join(PAGE)).expect("the page of guarantees");
    let page = fs::read_to_string(root().join(ENFORCEMENT_PAGE)).expect("the page of enforcement");
    assert_eq!(names(&page), names(&guarantees), "{ENFORCEMENT_PAGE} and {PAGE} must name the same guarantees");
    report(&missing_files(&page, |file| root().join(file).exists()));
}

#[test]
fn each_guarantee_has_a_cluster_test_in_the_gate() {
    let page = fs::read_to_string(root().join(ENFORCEMENT_PAGE)).expect("the page of enforcement");
    let mut violations = Vec::new();
    for row in page.lines().filter(|line| line.starts_with("| `")) {
        let test = row.split('`').skip(1).step_by(2).find(|word| word.contains("::"));
        if !test.is_some_and(is_in_gate) {
            let name = names(row).pop_first().unwrap_or_default();
            violations.push(format!("{ENFORCEMENT_PAGE}: the gate runs no test {test:?} of {name}"));
        }
    }
    report(&violations);
    assert!(!is_in_gate("matrix::recorded_snapshots_have_layers_and_spilled_files") && !is_in_gate("jobs::absent"));
}

/// Returns whether a cluster test exists, and belongs to a suite of the gate.
fn is_in_gate(test: &str) -> bool {
    let (module, name) = test.rsplit_once("::").unwrap_or_default();
    let file = root().join(format!("tests/tests/cluster/{}.rs", module.replace("::", "/")));
    let selection = "awk -v suites='core extended' -f scripts/select_tests.awk tests/suites.txt - 2>/dev/null";
    fs::read_to_string(file).is_ok_and(|text| text.contains(&format!("fn {name}()")))
        && bash(&format!("echo cluster-0 {test} | {selection}")).1.contains(test)
}

#[test]
fn architecture_page_names_only_existing_files() {
    let map = fs::read_to_string(root().join("ARCHITECTURE.md")).expect("the map");
    report(&missing_files(&map, |file| root().join(file).exists()));
}

/// Returns the names in the table's first column.
fn names(page: &str) -> BTreeSet<&str> {
    page.lines().filter_map(|line| line.strip_prefix("| `")?.split('`').next()).collect()
}

/// Returns the hyphenated names in backticks within comments, with their line numbers.
fn cited_names(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let comments = text.lines().enumerate().filter(|(_, line)| line.trim_start().starts_with("//"));
    let is_name = |word: &&str| {
        word.contains('-')
            && word.split('-').all(|part| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_lowercase()))
    };
    comments.flat_map(move |(number, line)| {
        line.split('`').skip(1).step_by(2).filter(is_name).map(move |name| (number + 1, name))
    })
}

/// Finds cited names that are neither guarantees nor programs, metrics or commands.
fn undefined(path: &str, text: &str, defined: &BTreeSet<&str>, code: &str) -> Vec<String> {
    let capital = |part: &str| part[..1].to_uppercase() + &part[1..];
    let is_of_code = |name: &str| {
        let camel: String = name.split('-').map(capital).collect();
        name.starts_with("tidemill-") || code.contains(&format!("\"{name}\"")) || code.contains(&camel)
    };
    let unknown = cited_names(text).filter(|(_, name)| !defined.contains(name) && !is_of_code(name));
    unknown.map(|(line, name)| format!("{path}:{line}: `{name}` is no guarantee of {PAGE}")).collect()
}

/// Finds Rust files that the page names but that do not exist.
fn missing_files(page: &str, exists: impl Fn(&str) -> bool) -> Vec<String> {
    let files = page.split('`').skip(1).step_by(2).filter(|word| word.ends_with(".rs"));
    files.filter(|file| !exists(file)).map(|file| format!("{file} does not exist")).collect()
}

#[test]
fn lint_finds_undefined_guarantees() {
    let page = "| name |\n| `no-zombie` | promise | `a/b.rs` |\n";
    assert_eq!(missing_files(page, |_| false), ["a/b.rs does not exist"]);
    let text = "/// Because of `no-zombie`, `no-ghost` and `the-metric`.\nconst M: &str = \"the-metric\"; // `x`\n";
    assert_eq!(
        undefined("x.rs", text, &names(page), text),
        ["x.rs:1: `no-ghost` is no guarantee of docs/guarantees.md"]
    );
}
