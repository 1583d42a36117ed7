//! The README quotes only figures that docs/performance.md records with their method.

use std::fs;

use super::{report, root};

#[test]
fn readme_figures_match_recorded_measurements() {
    let read = |page: &str| fs::read_to_string(root().join(page)).expect("the page exists");
    let readme = read("README.md");
    let section = readme.split("\n## ").find(|section| section.starts_with("Performance")).expect("the section exists");
    assert!(numbers(section).next().is_some(), "the README has no figure");
    report(&unrecorded(section, &read("docs/performance.md")));
}

fn unrecorded(quoted: &str, recorded: &str) -> Vec<String> {
    let missing = numbers(quoted).filter(|figure| !numbers(recorded).any(|number| number == *figure));
    missing.map(|figure| format!("README.md: docs/performance.md lacks the figure {figure}")).collect()
}

fn numbers(text: &str) -> impl Iterator<Item = &str> {
    let runs = text.split(|letter: char| !letter.is_ascii_digit() && !".,".contains(letter));
    runs.map(|run| run.trim_matches(['.', ','])).filter(|number| !number.is_empty())
}

#[test]
fn lint_finds_numbers_without_a_measurement() {
    assert_eq!(unrecorded("7.4 or 729", "17.4 and 7,729").len(), 2);
    assert_eq!(unrecorded("7,729, or 17.4.", "| 17.4 | 7,729 |"), [] as [&str; 0]);
}
